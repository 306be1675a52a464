# Publishes a tag under the repository's own name. Nothing is published until the gate and all builds have passed.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        debian: [12, 13]
        # A package fits one release of Debian. Only Debian 12 also makes the image.
        include:
          - {debian: 12, target: dist}
          - {debian: 13, target: package}
    name: Debian ${{ matrix.debian }} on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container:
      image: debian:${{ matrix.debian }}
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
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make ${{ matrix.target }} TAG="$GITHUB_REF_NAME" REVISION=1.deb${{ matrix.debian }} ARGS="--isolation chroot"
        env:
          # The container's own file system is an overlay, on which no further one can be mounted.
          STORAGE_DRIVER: vfs
      - uses: actions/upload-artifact@v4
        with:
          name: build-debian${{ matrix.debian }}-${{ runner.arch }}
          path: |
            build-release/${{ matrix.target }}/kiwi_*.deb
            build-release/${{ matrix.target }}/kiwi-image_*.tar
          if-no-files-found: error

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: debian:12
    steps:
      - name: Install git and make
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make docs-site
      - uses: actions/upload-pages-artifact@v3
        with:
          path: build/site
          retention-days: 7

  publish:
    needs: [gate, build, site]
    # This runner has buildah, skopeo, helm and gh.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: build-*
          merge-multiple: true
          path: build/parts
      - run: utils/deploy/assemble.sh "$GITHUB_REF_NAME" build/parts build/release
      - run: utils/deploy/publish.sh "$GITHUB_REF_NAME" build/release
        env:
          GH_TOKEN: ${{ github.token }}

  pages:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@v4
