name: checks
on:
  push:
    # The workflow "release" checks tags.
    branches: ["**"]
  pull_request:
permissions:
  contents: read
jobs:
  checks:
    uses: ./.github/workflows/part.yml
