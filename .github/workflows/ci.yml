name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        debian: [12, 13]
    name: Debian ${{ matrix.debian }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 90 || 360 }}
    container:
      image: debian:${{ matrix.debian }}
      # The tests of a full disk mount a file system in a namespace. An init process reaps orphaned servers.
      options: --init --privileged
    steps:
      # Without git, the checkout action would download an archive that has no history. The client tests need npm.
      - name: Install git, make and npm
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make npm zstd
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Restore objects, lint results, the reference server and the record of passes
        uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/ccache
            ~/.cache/kiwi
          key: debian-${{ matrix.debian }}-${{ github.run_id }}
          restore-keys: debian-${{ matrix.debian }}-
      - name: Run .ci/run
        if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
      - name: Run make nightly
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        # This job cannot commit the record of passes, so the cache carries it from one night to the next.
        run: |
          mkdir -p ~/.cache/kiwi
          cat ~/.cache/kiwi/suites_passed.txt >>tests/suites_passed.txt || true
          trap 'cp tests/suites_passed.txt ~/.cache/kiwi' EXIT
          make nightly MINUTES=180
      - name: Save the cache, even after a failure
        if: ${{ !cancelled() }}
        uses: actions/cache/save@v4
        with:
          path: |
            ~/.cache/ccache
            ~/.cache/kiwi
          key: debian-${{ matrix.debian }}-${{ github.run_id }}
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs-debian-${{ matrix.debian }}
          path: build*/test-logs/

  dist:
    if: github.ref_type == 'tag'
    needs: ci
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: debian:12
      # buildah mounts the layers of the image.
      options: --init --privileged
    steps:
      - name: Install make
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates make
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Run make dist
        # The container's own file system is an overlay, on which no further one can be mounted.
        run: STORAGE_DRIVER=vfs make dist TAG="$GITHUB_REF_NAME" ARGS="--isolation chroot"
      - uses: actions/upload-artifact@v4
        with:
          name: kiwi-${{ github.ref_name }}
          path: build-release/dist/
          if-no-files-found: error
