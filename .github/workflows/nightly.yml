# Every night, fuzzes the simulator with new seeds (docs/user/fuzzing.md) and runs the soak tests
# (docs/internals/testing.md).
name: nightly
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The same container as in ci.yml.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup toolchain install
      - run: .ci/install
      # Without CI, a test whose application Debian lacks is ignored instead of failed.
      - run: env -u CI cargo xtask soak tests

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
        kind: [mirror, farm, sick, unattended, members, exhaustive]
        engine: [direct, turmoil]
        shard: [1, 2]
        # Several modules and membership changes need the direct engine.
        exclude:
          - { kind: unattended, engine: turmoil }
          - { kind: members, engine: turmoil }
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

  search:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        command:
          - fuzz --liveness --keep-going --first-seed
          - restores --first
          - files fuzz --first-seed
          - files fuzz --backups --first-seed
        shard: [1, 2]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: simulator
      - run: chmod +x havre-sim
      - run: >-
          ./havre-sim ${{ matrix.command }} ${{ github.run_number }}000000000 --seeds 50000
          --shard ${{ matrix.shard }}/2 --summary out/search-${{ strategy.job-index }}.json
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: search-${{ strategy.job-index }}
          path: out

  report:
    needs: [fuzz, search]
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: chmod +x havre-sim && ./havre-sim merge ./*.json
