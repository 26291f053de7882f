# Checks a tag such as v0.7.0 in full, builds the files of the release and the image, and keeps them as artifacts of the run.
# It publishes nothing by itself. This workflow passes actionlint, but has never run.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        script: [run, release core, release long, release seeds, release sickness, release interfaces, release upgrades, release libraries, release dist, release optimized, release builds]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The scripts need root on Debian, and make namespaces. benches/instructions.txt names this compiler.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the earlier releases
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: compilers
          create-args: gcc=16 gxx=16 python=3.15 openjdk=25 maven
      - run: echo "$MAMBA_ROOT_PREFIX/envs/compilers/bin" >>"$GITHUB_PATH"
      - run: git config --global --add safe.directory '*' && rustup component add clippy rustfmt
      - run: .ci/${{ matrix.script }}

  build:
    needs: check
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
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup default 1.100
      - run: make release
      - run: make image
      - uses: actions/upload-artifact@v6
        with:
          name: synod-${{ matrix.machine }}
          path: target/dist
          if-no-files-found: error
