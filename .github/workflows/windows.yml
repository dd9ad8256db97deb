# Tests that need a real Windows: see docs/internals/testing.md.
name: windows
on: [push, pull_request, workflow_dispatch]
permissions:
  contents: read

jobs:
  tests:
    runs-on: windows-2025
    timeout-minutes: 90
    steps:
      - name: Preserve symbolic links and line endings
        run: |
          git config --global core.symlinks true
          git config --global core.autocrlf false
      - uses: actions/checkout@v4
      # Test the GNU target, because that is the one that is shipped. The image has MinGW's gcc.
      - run: |
          rustup toolchain install
          rustup target add x86_64-pc-windows-gnu
          gcc --version
      - run: >-
          cargo test --locked --no-fail-fast --target x86_64-pc-windows-gnu
          -p havre-core -p havre-runtime -p havre-sim -p havre-console -p havre-windows -p havre-cli
      - name: Only our own empty disk is formatted
        if: ${{ !cancelled() }}
        shell: powershell
        run: runtime-windows/tests/hosted/partition.ps1

  zip:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: |
          sudo apt-get update
          sudo apt-get install -y gcc-mingw-w64-x86-64-win32 zip wixl msitools
          rustup toolchain install
          rustup target add x86_64-pc-windows-gnu
      - run: cargo xtask dist zip msi && cargo xtask dist --revision 2 msi
      - uses: actions/upload-artifact@v4
        with:
          name: zip
          path: target/packages

  installed:
    needs: zip
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2022, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    defaults:
      run:
        shell: powershell
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: zip
      - name: Install, then update
        id: install
        run: |
          Expand-Archive (Get-Item havre-*.zip).FullName unpacked
          unpacked/install.ps1 -AllowFrom 192.0.2.0/24
          unpacked/install.ps1
          Add-Content $env:GITHUB_PATH "$env:ProgramFiles\Havre"
      - name: Self-test
        run: havre selftest --dir $env:RUNNER_TEMP --beyond-memory | Tee-Object selftest.txt
      - name: SQL Server LocalDB keeps its rows through a failover and a switchover
        if: ${{ !cancelled() && steps.install.outcome == 'success' }}
        run: |
          runtime-windows/tests/hosted/sectors.ps1 -Root C:\pair
          runtime-windows/tests/hosted/localdb.ps1 -Root C:\pair
      - name: Remove
        run: |
          unpacked/uninstall.ps1
          if (Test-Path "$env:ProgramFiles\Havre") { throw 'files are left' }
      - name: Install, update and remove the MSI package
        if: ${{ !cancelled() }}
        run: runtime-windows/tests/hosted/msi.ps1
      - name: Collect logs
        if: always()
        run: |
          Get-WinEvent -LogName System -MaxEvents 500 | Format-List | Out-File system.log
          Get-WinEvent -LogName Application -MaxEvents 500 | Format-List | Out-File application.log
          if (Test-Path C:\pair) { Copy-Item C:\pair\*.log . }
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: report-${{ matrix.os }}
          path: |
            selftest.txt
            *.log
