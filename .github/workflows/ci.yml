# Runs `.ci/run` (CONTRIBUTING.md).
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    # The tests need root, and install the packages of Debian 12.
    container:
      image: rust:bookworm
      # Agents create namespaces and cgroups, and leave orphans that an init process must reap.
      options: --privileged --cgroupns=host --init
      volumes:
        # Without this mount, the container does not see new loop devices.
        - /dev:/dev
        # The container's own overlay file system cannot hold the layers of another overlay.
        - /tmp
        - /var/tmp
        - /var/cache
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    env:
      XDG_CACHE_HOME: /var/cache
    timeout-minutes: 180
    steps:
      - name: Free disk space for the build
        run: find /unused -mindepth 2 -delete
      # `.ci/run` needs no history.
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - name: Install Rust and Python
        run: |
          rustup toolchain install
          # The Python SDK needs a newer Python than Debian's.
          micromamba create --yes --quiet --override-channels --channel conda-forge --prefix /opt/python python=3.15 pip
          ln --symbolic /opt/python/bin/python3 /opt/python/bin/python3.15 /usr/local/bin
      - name: Run the checks
        run: |
          # The checkout belongs to the runner's user, but the container runs as root.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          git config --global --add safe.directory "$GITHUB_WORKSPACE/.git"
          .ci/run
