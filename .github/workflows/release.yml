name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@1.100.1
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
      - run: scripts/release
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ runner.arch }}
          path: target/dist
