#!/bin/bash
# Usage: GITHUB_REPOSITORY=OWNER/NAME GITHUB_ACTOR=USER GH_TOKEN=TOKEN utils/deploy/publish.sh TAG FOLDER
#
# Uploads a folder that assemble.sh has made: the image and the chart to the repository's container registry, and the
# assets to a GitHub release. The release comes last, so that it never names an image or a chart that is missing.
set -euo pipefail
readonly tag=$1 version=${1#v} repository=${GITHUB_REPOSITORY:?set it to OWNER/NAME}
readonly login=(--username "${GITHUB_ACTOR:?}" --password-stdin ghcr.io)
cd "$2"

skopeo login "${login[@]}" <<<"${GH_TOKEN:?}"
helm registry login "${login[@]}" <<<"$GH_TOKEN"
skopeo copy --all oci:image "docker://ghcr.io/${repository,,}:$version"
helm push "assets/kiwi-$version.tgz" "oci://ghcr.io/${repository,,}/charts"
gh release create "$tag" assets/* --repo "$repository" --verify-tag --title "Kiwi $version" --notes-file notes.md
