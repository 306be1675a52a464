#!/bin/bash
# Provides the reference server, Valkey 8.1, in .cache/valkey: the programs are in src/, the Tcl suite is in tests/.
#
# The source is Debian 13's package on every host. With the argument 9.1, the script provides that version from Debian
# sid in .cache/valkey-9.1 instead. The folder appears only when it is complete. JOBS sets the number of compilers.
#
# The build stays in the user's cache folder, under a hash of this script and the host's release, for other checkouts.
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
readonly cache=${XDG_CACHE_HOME:-$HOME/.cache}/kiwi
key=$(cat deps/reference.sh /etc/os-release <(uname -m) | sha256sum | cut -c-16)
readonly target=$PWD/$folder built=$cache/valkey-$version-$key
readonly work=$built.partial log=$built.log

# Runs a command with its output in a log, and shows the end of the log if the command fails.
quietly() {
  "$@" >"$log" 2>&1 || { tail -n 30 "$log" >&2 && false; }
}

# Valkey's default, -O3 with link-time optimisation, takes several times as long as -O2. The empty environment keeps
# the caller's make variables and compiler flags out.
build() {
  env -i PATH="$PATH" GIT_CEILING_DIRECTORIES="$cache" make -C "$work/src" -j"${JOBS:-$(nproc)}" \
    OPTIMIZATION=-O2 DEBUG= BUILD_TLS=yes USE_JEMALLOC=yes USE_SYSTEM_JEMALLOC=yes USE_SYSTEMD=no
}

mkdir -p .cache "$cache"
exec 9>"$built.lock"
flock 9
[[ $("$target/src/redis-server" --version 2>/dev/null) != *" v=$version."* ]] || exit 0

command -v apt-get >/dev/null ||
  die "this system has no apt. Unpack the source of Valkey $version into $target, run make BUILD_TLS=yes" \
    "there, and link each src/valkey-NAME as src/redis-NAME."
deps/install.sh reference

if [[ ! -d $built ]]; then
  echo "Building Valkey $version"
  quietly deps/debian_source.sh "$release" valkey "$work" || die "cannot fetch the source"
  grep -qF "VALKEY_VERSION \"$version." "$work/src/version.h" ||
    die "the valkey source package of Debian $release is not version $version"
  quietly build || die "the build failed; its log is $log"
  # An installed Valkey also has the names of Redis's programs, and the guides use those.
  for program in server cli benchmark sentinel check-rdb check-aof; do
    ln -s "valkey-$program" "$work/src/redis-$program"
  done
  rm "$log"
  mv "$work" "$built"
fi

# The Tcl suite writes into its tree, so each checkout gets a copy.
rm -rf "$target" "$target.partial"
cp -a "$built" "$target.partial"
mv "$target.partial" "$target"
