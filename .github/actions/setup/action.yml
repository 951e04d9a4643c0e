name: Set up
description: Installs micromamba, just and Go. The runner has rustup, Python and Node.js, and the recipes get the rest.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        environment-name: just
        create-args: just=1.48.1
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
        go-version-file: interop/v37/go.mod
        cache-dependency-path: interop/**/go.sum
