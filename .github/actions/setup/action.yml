name: Set up the test tools
description: Adds the languages and tools that the scripts expect to the Rust image. The scripts install everything else.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$PWD"
        tests/deploy/hosts/require cmake default-jdk-headless fuse3 iproute2 maven python3-dev python3-pip python3-venv
        rustup component add clippy rustfmt
    - uses: actions/setup-go@v6
      with: { go-version: "1.26", cache: false }
    - uses: actions/setup-node@v5
      with: { node-version: "20" }
    - uses: mamba-org/setup-micromamba@v2
      with: { init-shell: none }
