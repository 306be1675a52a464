#!/bin/bash
# Usage: deps/debian_source.sh RELEASE PACKAGE FOLDER
#
# Unpacks a source package of a Debian release into FOLDER, on any system that has apt. The package comes from one of
# the host's mirrors or from Debian's own archive, and is verified with Debian's keys.
set -euo pipefail

readonly release=$1 package=$2 folder=$3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

"$(dirname "$0")/debian_apt.sh" "$work" deb-src "$release" source "$package"
rm -rf "$folder"
mv "$work/$package"-*/ "$folder"
