name: Release

on:
  release:
    types: [published]

permissions:
  contents: write

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - name: Install what docs/install.md lists for packages
        run: |
          rustup target add aarch64-unknown-linux-gnu
          sudo apt-get update
          sudo apt-get install --yes rpm gcc-aarch64-linux-gnu libc6-dev-arm64-cross
      - run: cargo xtask package
      - name: Attach the packages and their checksums
        run: gh release upload "$TAG" target/packages/*
        env:
          GH_TOKEN: ${{ github.token }}
          TAG: ${{ github.event.release.tag_name }}
