name: Set up
description: Installs micromamba, just, Go, Python and Node.js. The runner has rustup, and the recipes get the rest.
runs:
  using: composite
  steps:
    - id: versions
      shell: bash
      run: scripts/tool.sh --versions >>"$GITHUB_OUTPUT"
    - uses: mamba-org/setup-micromamba@v2
      with:
        environment-name: just
        create-args: just=${{ steps.versions.outputs.just }}
        condarc: "channels: [conda-forge]"
        init-shell: none
    - name: Put just on the PATH
      shell: bash
      run: echo "$MAMBA_ROOT_PREFIX/envs/just/bin" >>"$GITHUB_PATH"
    - name: Let the tests use sudo and the tools of `just ci-tools`
      shell: bash
      run: |
        echo STELE_SUDO=1 >>"$GITHUB_ENV"
        echo "$PWD/target/tools/debian" >>"$GITHUB_PATH"
    - uses: actions/setup-go@v5
      with:
        go-version: ${{ steps.versions.outputs.go }}
        cache-dependency-path: interop/**/go.sum
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v6
      with:
        node-version-file: crates/extensions/console/package.json
