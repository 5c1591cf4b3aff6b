# Builds the files of a release, and attaches them to a draft (docs/develop/release.md).
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    name: ${{ matrix.platform }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x86_64, runner: ubuntu-24.04, arguments: deb tar --pgo }
          - { platform: linux-aarch64, runner: ubuntu-24.04-arm, arguments: deb tar }
          - { platform: windows-x86_64, runner: ubuntu-24.04, arguments: windows }
    runs-on: ${{ matrix.runner }}
    # The programs need the glibc of the build machine, so build on the oldest supported system, Debian 12.
    container:
      image: rust:bookworm
      # The benchmarks that `--pgo` runs create namespaces.
      options: --privileged
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - if: matrix.platform != 'linux-aarch64'
        uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - name: Build
        run: |
          # The checkout belongs to the runner's user, but the container runs as root.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup toolchain install
          cargo xtask dist ${{ matrix.arguments }}
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.platform }}
          path: target/dist/mezzo*
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum mezzo* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" mezzo* SHA256SUMS --draft --verify-tag \
            --title "Mezzo ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
