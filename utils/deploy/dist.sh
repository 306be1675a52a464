#!/bin/bash
# Usage: utils/deploy/dist.sh BUILD_FOLDER [FLAG_OF_BUILDAH...]
#
# Fills BUILD_FOLDER/dist with the Debian package, the image, the chart and SHA256SUMS, from the programs that are built
# there. The image holds that package, so BASE must be of this machine's Debian release. With TAG, the script refuses
# programs of another version, and a version that the changelog does not list as released.
set -euo pipefail
umask 022
build=$(realpath "$1")
cd "$(dirname "$0")/../.."

die() {
  echo "utils/deploy/dist.sh: $*" >&2
  exit 1
}

read -r _ version _ < <("$build/src/kiwi-server" --version)
if [[ ${TAG:-} ]]; then
  [[ $TAG == "v$version" ]] || die "the tag is $TAG, but the programs have version $version"
  grep -qxF "## $version" CHANGELOG.md || die "CHANGELOG.md has no heading '## $version'"
fi

# The folder gets its name last, so that a failed run leaves nothing that looks like a release.
readonly work=$build/dist.partial image=kiwi:$version
rm -rf "$build/dist" "$work"
mkdir "$work"
cp "$(utils/deploy/package.sh "$build")" "$work"
buildah build --format docker -f utils/deploy/Containerfile -t "$image" --build-context "package=$work" \
  --build-arg "BASE=${BASE:-docker.io/library/debian:$(. /etc/os-release && echo "$VERSION_ID")-slim}" "${@:2}" .
buildah push "$image" "docker-archive:$work/kiwi-image_${version}_$(dpkg --print-architecture).tar:$image"
# This is the format of `helm package`, which Debian does not have.
tar -czf "$work/kiwi-$version.tgz" --sort=name --owner=0 --group=0 -C utils/deploy/helm kiwi
(cd "$work" && sha256sum kiwi* >SHA256SUMS)
mv "$work" "$build/dist"
realpath "$build"/dist/*
