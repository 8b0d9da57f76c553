name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          # The tests build the last release from the history.
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: clippy, rustfmt
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
      - run: .ci/run
