#!/bin/bash
# Usage: deps/install.sh [--list] GROUP...
#
# Installs the missing Debian packages of these groups of deps/packages.txt. It needs root or sudo only if a package is
# missing. On a system without apt, it prints the list and succeeds; CMake then names the libraries that it cannot find.
# With --list, it only prints their names, one in each line.
set -euo pipefail
cd "$(dirname "$0")"

die() {
  echo "deps/install.sh: $*" >&2
  exit 1
}

as_root() {
  if ((EUID == 0)); then "$@"; else sudo --preserve-env=http_proxy,https_proxy,no_proxy "$@"; fi
}

# Prints the lines of a group.
lines_of() {
  awk -v header="[$1]" '/^\[/ { inside = $0 == header; next } inside' packages.txt
  [[ $1 != test ]] || cat /dev/null ../examples/*/packages.txt
}

list_only=false
if [[ ${1:-} == --list ]]; then list_only=true && shift; fi
groups=$(sed -n 's/^\[\(.*\)\]$/\1/p' packages.txt | xargs)
(($#)) || die "name at least one group: $groups"
for group; do
  [[ " $groups " == *" $group "* ]] || die "unknown group '$group'; the groups are: $groups"
done
shopt -s nullglob
mapfile -t packages < <(for group; do lines_of "$group"; done | grep -Ev '^(#|$)' | sort -u)
if $list_only; then
  printf '%s\n' "${packages[@]}"
  exit 0
fi

if ! command -v apt-get >/dev/null; then
  echo "This system has no apt. Kiwi needs its equivalents of these Debian packages (? marks an optional one):"
  echo "${packages[*]}" | fold -s -w 100 | sed 's/^/  /'
  exit 0
fi

# Concurrent calls, as under `make -j`, take turns.
exec 9<packages.txt
flock 9

mapfile -t missing < <(printf '%s\n' "${packages[@]}" | grep -v '?$' |
  grep -vxFf <(dpkg-query -W -f '${db:Status-Status} ${Package}\n' | sed -n 's/^installed //p'))
((${#missing[@]})) || exit 0

as_root true || die "packages are missing, and this user is neither root nor able to use sudo. Run as root:
  apt-get update && apt-get install --no-install-recommends ${missing[*]}"
echo "Installing ${missing[*]}"

# The policy keeps packages from starting their services. The tests start their own.
policy=/usr/sbin/policy-rc.d
if [[ ! -e $policy ]]; then
  trap 'as_root rm -f "$policy"' EXIT
  printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
  as_root chmod +x "$policy"
fi

apt=(env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=300 -o Acquire::Retries=3)
as_root "${apt[@]}" -q update || echo "Some package sources could not be updated; continuing with the others." >&2
for package in "${packages[@]}"; do
  if [[ $package == *\? ]] && apt-get -s install "${package%?}" &>/dev/null; then missing+=("${package%?}"); fi
done
output=$(as_root "${apt[@]}" install -y --no-remove --no-install-recommends "${missing[@]}" 2>&1 </dev/null) ||
  die "apt-get install failed:
$output"
