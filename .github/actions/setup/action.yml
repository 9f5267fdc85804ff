name: Setup
description: Installs micromamba, and restores the compiled extensions of earlier runs.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - run: git config --system --add safe.directory '*'
      shell: bash
    # Each file is named after the hash of its inputs, so an older cache is safe to use.
    - uses: actions/cache@v4
      with:
        path: ~/.cache/kvraft/kvraft.*
        key: extensions-${{ hashFiles('kvraft/**/*.py', 'kvraft/**/*.pxd', 'kvraft/**/*.pyx', 'tools/packaging/*') }}
        restore-keys: extensions-
