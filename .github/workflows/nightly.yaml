name: Long suites

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  stage:
    strategy:
      fail-fast: false
      matrix:
        stage: [upgrade, slow, kubernetes, crash, sim, soak, etcd-suites, mutation, containers, cluster, install, guests, speed, differential]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: golang:1.26-bookworm
      options: --privileged --init --cgroupns=host
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # three stages build the last release
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/install release
      - run: make release-check STAGES=${{ matrix.stage }} ARGS=--verbose
      - if: failure() || cancelled()  # a timeout cancels the job
        uses: ./.github/actions/keep-logs
        with:
          name: logs-${{ matrix.stage }}
