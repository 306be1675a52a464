name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    strategy:
      fail-fast: false
      matrix:
        suite: [durability, consensus, sanitizers, compatibility, stress, slow, applications, fuzz, packaging, helm, endurance]
        target: [verify]
        exclude:
          - suite: helm  # It has its own job, because kind needs the Docker of the runner.
        include:
          - {target: check-all, suite: ""}
          - {target: check-coverage, suite: ""}
    name: ${{ matrix.target }} ${{ matrix.suite }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: debian:12
      # The suites mount file systems, and create namespaces and cgroups. An init process reaps orphaned servers.
      options: --init --privileged
    steps:
      # The upgrade test builds the last release from the history, which the checkout action fetches only with git.
      - name: Install git and make
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make ${{ matrix.target }} SUITE=${{ matrix.suite }} DEPTH=full
        env:
          LAYOUTS: single=2048 cluster=1024 shards=512  # The default sizes of tests/faults/scale exceed this runner's memory.
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs-${{ matrix.suite || matrix.target }}
          path: build*/test-logs/

  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: helm/kind-action@v1
        with:
          install_only: true
      - run: make verify SUITE=helm DEPTH=full CLUSTER=kind
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs-kubernetes
          path: build*/test-logs/
