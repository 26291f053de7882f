# Builds the files of a release and the image from a tag such as v0.6.0, and keeps them as artifacts of the run. It publishes
# nothing by itself. This workflow passes actionlint, but has never run.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { machine: x86_64, runner: ubuntu-24.04 }
          - { machine: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      RELEASE_TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: make release
      - run: make image
      - uses: actions/upload-artifact@v4
        with:
          name: synod-${{ matrix.machine }}
          path: target/dist
          if-no-files-found: error
