name: CI

on:
  push:
    branches: [main]
  pull_request:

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
    timeout-minutes: 90
    container:
      image: debian:${{ matrix.debian }}
      # The tests of a full disk mount a file system in a namespace. An init process reaps orphaned servers.
      options: --init --privileged
    steps:
      # Without git, the checkout action would download an archive that has no history. The client tests need npm.
      - name: Install git, make and npm
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make npm
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Run .ci/run
        env:
          LINT_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
        run: |
          # The first push of a branch and a forced push have no base commit in the history.
          git cat-file -e "$LINT_BASE^{commit}" 2>/dev/null || unset LINT_BASE
          .ci/run
      - name: Keep the logs of failed tests
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs-debian-${{ matrix.debian }}
          path: build*/test-logs/
