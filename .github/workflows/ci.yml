name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        image: ["debian:12", "debian:13", "ubuntu:26.04"]
        runner: [ubuntu-24.04]
        include:
          - image: debian:13
            runner: ubuntu-24.04-arm
    name: ${{ matrix.image }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      DEBIAN_FRONTEND: noninteractive
    container:
      image: ${{ matrix.image }}
      # The tests of a full disk mount a file system in a namespace. An init process reaps orphaned servers.
      options: --init --privileged
    steps:
      # Without git, the checkout action would download an archive that has no history.
      - name: Install git and make
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make zstd
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Restore objects, lint results and the reference server
        uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/ccache
            ~/.cache/kiwi
          key: ${{ matrix.image }}-${{ runner.arch }}-${{ github.run_id }}
          restore-keys: ${{ matrix.image }}-${{ runner.arch }}-
      - name: Run .ci/run
        run: .ci/run
      - name: Save the cache, even after a failure
        if: ${{ !cancelled() }}
        uses: actions/cache/save@v4
        with:
          path: |
            ~/.cache/ccache
            ~/.cache/kiwi
          key: ${{ matrix.image }}-${{ runner.arch }}-${{ github.run_id }}
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs-${{ strategy.job-index }}
          path: build*/test-logs/
