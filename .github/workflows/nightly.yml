name: Nightly

on:
  workflow_dispatch:
  schedule:
    - cron: '17 2 * * *'

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        part: [simulated, real]
    runs-on: ubuntu-latest
    timeout-minutes: 360
    # .ci/tools installs Debian's packages as root. Some tests mount a file system or trace a process.
    container:
      image: buildpack-deps:trixie
      options: --init --cap-add=SYS_ADMIN --cap-add=SYS_PTRACE --security-opt=apparmor=unconfined --shm-size=1g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests run the releases
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/tools --release
      - run: make nightly MINUTES=10 PART=${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: always() # a stall is also reported by a run that passes
        with:
          name: failures-${{ matrix.part }}-${{ github.run_attempt }}
          path: failures/
          if-no-files-found: ignore
