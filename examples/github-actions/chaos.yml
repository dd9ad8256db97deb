# Runs a chaos test of a module at every push. Copy this file to .github/workflows/ in the module's
# repository, and set the repository variable HAVRE_DEB to the URL of your Havre package.
name: chaos
on: [push, pull_request]
permissions:
  contents: read

jobs:
  faults:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4

      - name: Install Havre
        env:
          HAVRE_DEB: ${{ vars.HAVRE_DEB }}
        run: |
          curl -fsSL -o "$RUNNER_TEMP/havre.deb" "$HAVRE_DEB"
          sudo apt-get update
          sudo apt-get install -y "$RUNNER_TEMP/havre.deb"

      # Install your application here, because the laboratory's servers boot from the runner's
      # files.
      - name: Install the application
        run: |
          sudo apt-get install -y redis-server
          sudo systemctl stop redis-server

      - name: Play the faults
        run: sudo havre lab try ./module --scale 2 --github --junit out/results.xml --logs out

      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: chaos
          path: out
