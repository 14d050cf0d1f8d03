name: checks
on: [push, pull_request]
permissions:
  contents: read
jobs:
  checks:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: [daemon, services, lints, simulations]
    container:
      image: rust:bookworm
      # The tests make network namespaces, and run Docker Engines in them.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of upgrades build the released version.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: git config --global safe.directory "$PWD"
      - id: rust
        run: echo "version=$(rustc --version | cut -d ' ' -f 2)" >>"$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          # .ci/run builds in the first folder.
          path: |
            /var/cache/gossipd-ci
            /usr/local/cargo/registry
            /usr/local/cargo/bin/cargo-deb
          key: ${{ matrix.part }}-${{ steps.rust.outputs.version }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/run', '.ci/released-programs') }}
      - run: .ci/run ${{ matrix.part }}
