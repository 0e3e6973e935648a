name: Release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/gate.yml

  files:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$PWD"
      - run: tests/deploy/hosts/require python3-venv rpm
      - run: rustup target add aarch64-unknown-linux-gnu
      - run: deploy/release --target x86_64-unknown-linux-gnu --target aarch64-unknown-linux-gnu
      - uses: actions/upload-artifact@v7
        with: { name: dist, path: target/dist, if-no-files-found: error }

  publish:
    needs: [gate, files]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v7
        with: { name: dist, path: target/dist }
      - run: packaging/publish "$GITHUB_REF_NAME" target/dist
        env:
          GH_TOKEN: ${{ github.token }}

  manual:
    needs: publish
    # A prerelease does not replace the manual.
    if: ${{ !contains(github.ref_name, '-') }}
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      contents: read
      pages: write
      id-token: write
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: packaging/site/build
      - uses: actions/upload-pages-artifact@v5
        with: { path: target/site/html }
      - uses: actions/deploy-pages@v5
