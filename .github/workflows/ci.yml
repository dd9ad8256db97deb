# Runs the parts of .ci/run side by side: see docs/internals/testing.md.
name: ci
on: [push, pull_request, workflow_dispatch]
permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        part: [linux, lints, windows]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests need Debian's packages, namespaces, loop devices, and a /tmp that is not an overlay.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup toolchain install
      - run: .ci/run ${{ matrix.part }}
