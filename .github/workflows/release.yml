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
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: just package
      - run: just package-test
      - run: just machine-test
        env:
          DEBIAN_MIRROR: ${{ vars.DEBIAN_MIRROR }}
      - run: just test-arm64
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist

  # The only job that may write. It runs no action and builds nothing, because every action and build
  # script of a job can read its token.
  draft:
    needs: [verify, package]
    runs-on: ubuntu-24.04
    permissions:
      actions: read
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - run: gh repo clone "$GITHUB_REPOSITORY" . -- --depth=1 --branch="$GITHUB_REF_NAME"
      - name: Check that the tag still names the commit that was built
        run: test "$(git rev-parse HEAD)" = "$GITHUB_SHA"
      - run: gh run download "$GITHUB_RUN_ID" --name dist --dir dist
      - run: packaging/release.sh draft
