name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  verify:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just release-check
      - run: just verify
      - run: just package-crates

  package:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: just package
      - run: just package-test
      - run: just test-arm64
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist

  # The only job that may write. It builds nothing, so no dependency's build script gets the token.
  draft:
    needs: [verify, package]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - run: just release-draft
        env:
          GH_TOKEN: ${{ github.token }}
