# Needs the variables SITE, KEY and CONTACT, and the secret SIGNING_KEY. CONTRIBUTING.md says what to do with the artifact.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
defaults:
  run:
    shell: bash -el {0}
jobs:
  release:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-file: deploy/release/tools.yml
      - run: cargo deny --locked check advisories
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
      - uses: actions/upload-artifact@v4
        with:
          name: site
          path: site
