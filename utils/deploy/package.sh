#!/bin/bash
# Usage: utils/deploy/package.sh BUILD_FOLDER
#
# Makes BUILD_FOLDER/package/kiwi_VERSION_ARCHITECTURE.deb from the programs that are built there. It compiles nothing.
# REVISION (default 1) ends the version, and MAINTAINER names whoever makes the package.
set -euo pipefail
umask 022
KIWI_BUILD=$(realpath "$1")
KIWI_SOURCE=$(realpath "$(dirname "$0")/../..")
export KIWI_BUILD KIWI_SOURCE

read -r _ version _ < <("$KIWI_BUILD/src/kiwi-server" --version)
maintainer=${MAINTAINER:-Kiwi maintainers <maintainers@kiwi.invalid>}

# Debian's tools expect a folder debian/, and put their results beside its parent.
rm -rf "$KIWI_BUILD/package"
mkdir -p "$KIWI_BUILD/package/work"
cd "$KIWI_BUILD/package/work"
cp -r "$KIWI_SOURCE/utils/deploy/debian" .
MAINTAINER=$maintainer perl -pi -e 's/^Maintainer:.*/Maintainer: $ENV{MAINTAINER}/' debian/control
cat >debian/changelog <<END
kiwi ($version-${REVISION:-1}) unstable; urgency=medium

  * See changelog.gz for the changes of Kiwi $version.

 -- $maintainer  $(date -R ${SOURCE_DATE_EPOCH:+-d "@$SOURCE_DATE_EPOCH"})
END

if ! dpkg-buildpackage --build=binary --no-sign --no-pre-clean >../build.log 2>&1; then
  cat ../build.log >&2
  exit 1
fi
cd ..
rm -rf work
realpath kiwi_*.deb
