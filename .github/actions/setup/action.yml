name: Set up the test tools
description: Adds the languages and tools that the scripts expect to the Rust image. The scripts install everything else.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$PWD"
        tests/deploy/hosts/require fuse3 iproute2
        rustup component add clippy rustfmt
    - uses: actions/setup-go@v6
      with: { go-version: "1.27", cache: false }
    - uses: actions/setup-node@v5
      with: { node-version: "26" }
    - uses: mamba-org/setup-micromamba@v2
      with: { init-shell: none }
    # Debian's releases of these are too old.
    - shell: bash
      run: |
        micromamba create --yes --quiet --prefix /opt/tools --override-channels --channel conda-forge \
            python=3.15 pip openjdk=25 maven cmake=4.4
        echo /opt/tools/bin >> "$GITHUB_PATH"
        echo JAVA_HOME=/opt/tools/lib/jvm >> "$GITHUB_ENV"
