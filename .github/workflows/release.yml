# CONTRIBUTING.md has the settings of the repository that the jobs "pages" and "site" need.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  # The version that the README names.
  RUSTUP_TOOLCHAIN: "1.100"
defaults:
  run:
    shell: bash -el {0}
jobs:
  checks:
    uses: ./.github/workflows/part.yml

  full:
    uses: ./.github/workflows/full.yml

  # All jobs that publish need this job.
  build:
    needs: [checks, full]
    runs-on: ubuntu-latest
    outputs:
      is-newest: ${{ steps.tag.outputs.is-newest }}
    steps:
      - uses: actions/checkout@v7
        with:
          # With all tags.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-file: deploy/release/tools.yml
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu,wasm32-unknown-unknown
      - run: cargo deny --locked check advisories
      - run: cargo install --locked cargo-deb@3.8.0
      - run: PATH=$PATH:$HOME/.cargo/bin deploy/release/github.sh build "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "$GITHUB_REF_NAME" out
      - id: tag
        run: echo "is-newest=$(deploy/release/github.sh is-newest "$GITHUB_REF_NAME")" >>"$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@v7
        with:
          name: files
          path: out/files
      - uses: actions/upload-pages-artifact@v5
        with:
          path: out/pages

  # Apart from the build, so that no build script of a dependency can write to the repository.
  files:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/download-artifact@v8
        with:
          name: files
          path: out/files
      - run: deploy/release/github.sh publish "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "$GITHUB_REF_NAME" out
        env:
          GH_TOKEN: ${{ github.token }}

  pages:
    needs: [build, files]
    if: needs.build.outputs.is-newest == 'true'
    runs-on: ubuntu-latest
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@v5

  site:
    needs: build
    if: vars.SITE != ''
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-file: deploy/release/tools.yml
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu,wasm32-unknown-unknown
      - run: cargo install --locked cargo-deb@3.8.0
      - run: gpg --batch --import <<<"$SIGNING_KEY"
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
      - run: |
          deploy/release/fetch-site.sh "$SITE" "${GITHUB_REF_NAME#v}" "$KEY" site
          PATH=$PATH:$HOME/.cargo/bin deploy/release.sh --site "$SITE" --key "$KEY" --contact "$CONTACT" site
        env:
          SITE: ${{ vars.SITE }}
          KEY: ${{ vars.KEY }}
          CONTACT: ${{ vars.CONTACT }}
      - uses: actions/upload-artifact@v7
        with:
          name: site
          path: site
