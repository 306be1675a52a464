#!/bin/bash
# Provides Debian's build of Ceph's monitor, OSD and S3 gateway in .cache/ceph, with the libraries that the host lacks.
#
# The packages are only unpacked. Installing them would add users, enable services, and bring tools that manage the
# host's disks. Remove the folder to get newer versions.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly work=.cache/ceph.partial
[[ ! -d .cache/ceph ]] || exit 0
source /etc/os-release
echo "Unpacking Ceph into .cache/ceph"
rm -rf "$work"
mkdir -p "$work/tree"
cp /var/lib/dpkg/status "$work"
deps/debian_apt.sh "$work" deb "$VERSION_CODENAME" \
  install -y --download-only --reinstall --no-install-recommends ceph-{base,common,mon,osd} radosgw >/dev/null
for package in "$work"/archives/{ceph-,radosgw_,lib}*.deb; do dpkg-deb -x "$package" "$work/tree"; done
mv "$work/tree" .cache/ceph
rm -rf "$work"
