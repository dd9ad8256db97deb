# Fuzzes the simulator with new seeds every night: see docs/user/fuzzing.md.
name: nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo build --locked --profile dist -p havre-sim
      - uses: actions/upload-artifact@v4
        with:
          name: simulator
          path: target/dist/havre-sim

  fuzz:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        kind: [mirror, farm, sick]
        engine: [direct, turmoil]
        shard: [1, 2]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: simulator
      - run: chmod +x havre-sim
      - run: >-
          ./havre-sim fuzz --kind ${{ matrix.kind }} --engine ${{ matrix.engine }}
          --first-seed ${{ github.run_number }}000000000 --budget 1h --shard ${{ matrix.shard }}/2
          --keep-going --html out
          --summary out/${{ matrix.kind }}-${{ matrix.engine }}-${{ matrix.shard }}.json
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: shard-${{ matrix.kind }}-${{ matrix.engine }}-${{ matrix.shard }}
          path: out

  report:
    needs: fuzz
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: chmod +x havre-sim && ./havre-sim merge ./*.json
