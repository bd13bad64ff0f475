name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with: { fetch-depth: 0, persist-credentials: false }  # the upgrade tests read the history
      - uses: actions/setup-python@v7
        with: { python-version-file: .python-version }
      - uses: actions/setup-go@v7
        with: { go-version: "1.27", cache: false }  # there is no go.mod to key a cache
      - uses: actions/setup-node@v7
        with: { node-version: 26 }
      - uses: mamba-org/setup-micromamba@v3
      - run: sudo env "PATH=$PATH" .ci/run  # root installs the test tools
