#!/bin/bash
# Builds the reference server, Valkey 8.1, into .cache/valkey: the programs are in src/, the Tcl suite is in tests/.
#
# The source is Debian 13's package on every host. With the argument 9.1, the script builds that version from Debian sid
# into .cache/valkey-9.1 instead. The folder appears only when the build is complete. JOBS sets the number of compilers.
set -euo pipefail
cd "$(dirname "$0")/.."

die() {
  echo "deps/reference.sh: $*" >&2
  exit 1
}

readonly version=${1:-8.1}
case $version in
  8.1) readonly release=trixie folder=.cache/valkey ;;
  9.1) readonly release=sid folder=.cache/valkey-9.1 ;;
  *) die "the version must be 8.1 or 9.1" ;;
esac
readonly target=$PWD/$folder work=$PWD/$folder.partial log=$PWD/$folder.log

# Runs a command with its output in a log, and shows the end of the log if the command fails.
quietly() {
  "$@" >"$log" 2>&1 || { tail -n 30 "$log" >&2 && false; }
}

# Valkey's default, -O3 with link-time optimisation, takes several times as long as -O2. The empty environment keeps
# the caller's make variables and compiler flags out.
build() {
  env -i PATH="$PATH" GIT_CEILING_DIRECTORIES="$PWD/.cache" make -C "$work/src" -j"${JOBS:-$(nproc)}" \
    OPTIMIZATION=-O2 DEBUG= BUILD_TLS=yes USE_JEMALLOC=yes USE_SYSTEM_JEMALLOC=yes USE_SYSTEMD=no
}

mkdir -p .cache
exec 9>"$target.lock"
flock 9
[[ $("$target/src/redis-server" --version 2>/dev/null) != *" v=$version."* ]] || exit 0

command -v apt-get >/dev/null ||
  die "this system has no apt. Unpack the source of Valkey $version into $target, run make BUILD_TLS=yes" \
    "there, and link each src/valkey-NAME as src/redis-NAME."
deps/install.sh reference

echo "Building Valkey $version into $folder"
quietly deps/debian_source.sh "$release" valkey "$work" || die "cannot fetch the source"
grep -qF "VALKEY_VERSION \"$version." "$work/src/version.h" ||
  die "the valkey source package of Debian $release is not version $version"
quietly build || die "the build failed; its log is $log"
# An installed Valkey also has the names of Redis's programs, and the guides use those.
for program in server cli benchmark sentinel check-rdb check-aof; do
  ln -s "valkey-$program" "$work/src/redis-$program"
done
rm -rf "$target" "$log"
mv "$work" "$target"
