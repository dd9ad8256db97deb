# Runs 40,000 seeds of the simulator on four runners, and merges their results. Copy this file to
# .github/workflows/, and set the repository variable HAVRE_DEB to the URL of your Havre package.
name: fuzz
on: workflow_dispatch
permissions:
  contents: read
env:
  HAVRE_DEB: ${{ vars.HAVRE_DEB }}

jobs:
  fuzz:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - run: curl -fsSL -o havre.deb "$HAVRE_DEB" && dpkg-deb -x havre.deb havre
      - run: >-
          havre/usr/bin/havre-sim fuzz --seeds 40000 --shard ${{ matrix.shard }}/4 --keep-going
          --summary out/${{ matrix.shard }}.json --html out
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: shard-${{ matrix.shard }}
          path: out

  report:
    needs: fuzz
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - run: curl -fsSL -o havre.deb "$HAVRE_DEB" && dpkg-deb -x havre.deb havre
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
          path: out
      - run: havre/usr/bin/havre-sim merge out/*.json
