name: Landing gate

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  landing:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # .ci/tools installs Debian's packages as root. Some tests mount a file system or trace a process.
    container:
      image: buildpack-deps:bookworm
      options: --init --cap-add=SYS_ADMIN --cap-add=SYS_PTRACE --security-opt=apparmor=unconfined --shm-size=1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests run the releases
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --system --add safe.directory '*'
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: always() # a stall is also reported by a run that passes
        with:
          name: failures-${{ github.run_attempt }}
          path: failures/
          if-no-files-found: ignore
