name: Release gate

on:
  workflow_dispatch:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  release:
    strategy:
      fail-fast: false
      matrix:
        part:
          - tests
          - demo
          - fallback
          - newest
          - oldest
          - client
          - windows
          - budgets
          - expo
          - faults
          - simulated
          - mutants
          - year
          - kubernetes
          - systemd
    runs-on: ubuntu-latest
    timeout-minutes: 360
    # .ci/tools installs Debian's packages as root. The drills create network namespaces, loop devices and containers, and boot systemd.
    # The test cluster's cgroup must be beside the container's. The drills' caches are in HOME, which is a volume, and not an overlay.
    container:
      image: buildpack-deps:trixie
      options: --init --privileged --cgroupns=host --shm-size=1g
      volumes: ['/lib/modules:/lib/modules:ro']
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility tests run the releases
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Load the kernel modules that the drills need
        run: apt-get update -qq && apt-get install -qq kmod && modprobe --all br_netfilter fuse loop
      - run: .ci/release ${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: always() # a stall is also reported by a run that passes
        with:
          name: failures-${{ matrix.part }}-${{ github.run_attempt }}
          path: failures/
          if-no-files-found: ignore
