name: Prepare the container
description: Adds Python and micromamba to Go's image, and restores the builds of upstream etcd and Kubernetes.

runs:
  using: composite
  steps:
    - shell: bash
      run: |
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends python3-dev python3-venv bzip2
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - uses: mamba-org/setup-micromamba@v3
    - uses: actions/cache@v5
      with:
        path: |
          ~/.cache/quorate/etcd-*
          ~/.cache/quorate/raft-of-etcd-*
          ~/.cache/quorate/kubernetes-*
        key: upstream-${{ github.job }}-${{ matrix.stage }}-${{ hashFiles('tests/upstream/*/go.sum') }}
