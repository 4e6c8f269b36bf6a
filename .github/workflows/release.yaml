# Builds the files of a release, and keeps them as artifacts of the run. It publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  tag:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - name: The tag names the package's version
        run: test "$GITHUB_REF_NAME" = "v$(make version)"

  wheel:
    needs: tag
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: make install-check client-wheel
      - uses: actions/upload-artifact@v6
        with:
          name: wheel-${{ matrix.python }}-${{ runner.arch }}
          path: dist/

  image:
    needs: tag
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - run: make image-check ENGINE=docker
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ runner.arch }}
          path: dist/

  chart:
    needs: tag
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v3
      - run: make chart
      - uses: actions/upload-artifact@v6
        with:
          name: chart
          path: dist/
