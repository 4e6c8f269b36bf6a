name: Prepare the container
description: Adds Python and micromamba to Go's image, and restores upstream's builds and the compiled objects.

runs:
  using: composite
  steps:
    # A cache entry is found only with the compression method that saved it, and `.ci/install` would add zstd later.
    - shell: bash
      run: |
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends python3-dev python3-venv bzip2 zstd
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - uses: mamba-org/setup-micromamba@v3
    - uses: actions/cache@v5
      with:
        path: |
          ~/.cache/quorate/etcd-*
          ~/.cache/quorate/raft-of-etcd-*
          ~/.cache/quorate/suites-*
          ~/.cache/quorate/kubernetes-*
          ~/.cache/quorate/kwok-*
        key: upstream-${{ github.job }}-${{ matrix.stage }}-${{ hashFiles('tests/upstream/*/go.sum') }}
    # An entry cannot be changed. After a change of the source, a job starts from its last entry, and saves a new one.
    - uses: actions/cache@v5
      with:
        path: ~/.cache/quorate/objects
        key: objects-${{ github.job }}-${{ matrix.stage }}-${{ hashFiles('src/**', 'tools/*.py', 'setup.py', 'pyproject.toml', 'requirements.lock') }}
        restore-keys: objects-${{ github.job }}-${{ matrix.stage }}-
