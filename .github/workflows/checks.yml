name: checks
on: [push, pull_request]
permissions:
  contents: read
jobs:
  checks:
    runs-on: ubuntu-latest
    timeout-minutes: 120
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
      - run: .ci/run
