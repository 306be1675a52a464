#!/bin/bash
# Usage: GITHUB_REPOSITORY=OWNER/NAME utils/deploy/assemble.sh TAG INPUT OUTPUT
#
# Assembles a release from the packages and the image archives of both architectures in the folder INPUT. It needs
# buildah and helm, but no network. publish.sh uploads the new folder OUTPUT, which contains:
#   assets/    the packages, the image archives, the chart and SHA256SUMS
#   image/     one image for all architectures, as an OCI layout
#   notes.md   the release's section of the changelog
set -euo pipefail
shopt -s failglob
umask 022
readonly tag=$1 version=${1#v} repository=${GITHUB_REPOSITORY:?set it to OWNER/NAME}
input=$(realpath "$2")
output=$(realpath "$3")
cd "$(dirname "$0")/../.."

die() {
  echo "utils/deploy/assemble.sh: $*" >&2
  exit 1
}

[[ ! -e $output ]] || die "$output already exists"
grep -qxF "## $version" CHANGELOG.md || die "CHANGELOG.md has no heading '## $version'"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/release/assets"
readonly assets=$work/release/assets
buildah=(buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs)

"${buildah[@]}" manifest create kiwi >/dev/null
for architecture in amd64 arm64; do
  archive=$input/kiwi-image_${version}_$architecture.tar
  cp "$input/kiwi_$version"-*_"$architecture.deb" "$archive" "$assets"
  "${buildah[@]}" manifest add kiwi "docker-archive:$archive" >/dev/null
done
"${buildah[@]}" manifest push --quiet --all --format oci kiwi "oci:$work/release/image"

# The published chart pulls the published image. Registries accept only names in lower case.
cp -r utils/deploy/helm/kiwi "$work/chart"
sed -i "s|^  repository: kiwi$|  repository: ghcr.io/${repository,,}|" "$work/chart/values.yaml"
helm package "$work/chart" --destination "$assets" >/dev/null
[[ -e $assets/kiwi-$version.tgz ]] || die "the tag is $tag, but the chart has another version"
(cd "$assets" && sha256sum kiwi* >SHA256SUMS)

# The changelog's relative links would not work on the page of a release.
awk -v heading="## $version" '/^## / { inside = $0 == heading; next } inside' CHANGELOG.md |
  sed -E "s|\]\(([^):]+)\)|](https://github.com/$repository/blob/$tag/\1)|g" >"$work/release/notes.md"
cat >>"$work/release/notes.md" <<END
### Install

- Debian: download the package for your release and architecture, and check it against \`SHA256SUMS\`.
- Image: \`docker pull ghcr.io/${repository,,}:$version\`
- Chart: \`helm install kiwi oci://ghcr.io/${repository,,}/charts/kiwi --version $version\`
END
mv "$work/release" "$output"
