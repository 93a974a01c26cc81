name: Toolchains
description: Installs what CONTRIBUTING.md asks for. `cargo xtask` installs the rest.
runs:
  using: composite
  steps:
    - run: rustup toolchain install 1.100 --profile minimal --component rustfmt,clippy && rustup default 1.100
      shell: bash
    - uses: actions/setup-go@v7
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-python@v7
      with:
        python-version-file: .python-version
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
