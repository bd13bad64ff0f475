name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    runs-on: self-hosted  # the Kubernetes drill of the nightly pass needs root, cgroup v1 and Debian 12
    timeout-minutes: 1440
    steps:
      - uses: actions/checkout@v7
        with: { fetch-depth: 0, persist-credentials: false }
      - run: make night NIGHT_MINUTES=1200
      - run: make release
        env:
          PROJECT_URL: ${{ github.server_url }}/${{ github.repository }}
          IMAGE_NAME: ${{ vars.IMAGE_NAME }}
      - uses: actions/upload-artifact@v7
        with: { name: release, path: dist }
