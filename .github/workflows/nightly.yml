name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: extended
            command: cargo xtask test extended
          - name: seeds
            command: cargo xtask soak --minutes 120
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      VLTAVA_NO_SKIPS: "1"
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/setup
      - run: ${{ matrix.command }}

  binary:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/binary release
      - uses: actions/upload-artifact@v7
        with: { name: binary, path: target/release/vltava, if-no-files-found: error }
      - id: list
        run: echo "parts=[$(.ci/long --list | sed 's/.*/"&"/' | paste -sd ,)]" >> "$GITHUB_OUTPUT"

  # One job for each part, because a hosted job has six hours and a small disk.
  long:
    name: ${{ matrix.part }}
    needs: binary
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.binary.outputs.parts) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      VLTAVA_BIN: target/nightly/vltava
    steps:
      - uses: actions/checkout@v5
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v7
        with: { name: binary, path: target/nightly }
      - run: chmod +x "$VLTAVA_BIN"
      # Exit code 3 means that the part was partly run, as one is without Envoy. Its table shows that.
      - run: .ci/long ${{ matrix.part }} || [ $? = 3 ]
      - if: ${{ !success() }}
        uses: actions/upload-artifact@v7
        with: { name: "checks-${{ matrix.part }}", path: target/checks }
