#!/bin/bash
# Usage: utils/fresh_root.sh [--keep] RELEASE[:user]...
#
# Tries `make run` and `make test` of the commit HEAD on a minimal Debian system that has nothing but make and the
# host's micromamba, and prints how long they take. In between, it checks that a write survives kill -9. The commands run
# as root; with ":user", as in "bookworm:user", they run as an ordinary user with sudo. The script needs root or sudo.
#
# The system is created in /var/tmp from the host's mirror (or MIRROR). It stays there after a failure or with --keep.
# All mounts and processes live in private namespaces and end with the run, so `rm -rf` is always safe afterwards.
set -euo pipefail
self=$(realpath "$0")
cd "$(dirname "$self")/.."

readonly start_timeout_s=1800

die() {
  echo "utils/fresh_root.sh: $*" >&2
  exit 1
}

as_root() {
  if ((EUID == 0)); then "$@"; else sudo --preserve-env=http_proxy,https_proxy,no_proxy,MIRROR "$@"; fi
}

# inside USER COMMAND... runs the command in the new system's copy of the tree, with a clean environment.
# It uses pivot_root because some tests create user namespaces, which the kernel forbids after chroot.
inside() {
  local home=/home/$1
  [[ $1 != root ]] || home=/root
  env -i PATH=/usr/sbin:/usr/bin HOME="$home" LANG=C.UTF-8 ${http_proxy:+"http_proxy=$http_proxy"} \
    ${https_proxy:+"https_proxy=$https_proxy"} no_proxy="127.0.0.1,localhost,${no_proxy:-}" \
    unshare --mount sh -ec '
      mount --bind "$0" "$0"
      cd "$0"
      for folder in dev proc sys; do mount --rbind "/$folder" "$folder"; done
      pivot_root . mnt
      umount --lazy /mnt
      cd /kiwi
      exec setpriv --init-groups "$@"' "$root" --reuid "$1" --regid "$1" "${@:2}" </dev/null
}

create_system() {
  local packages=make
  [[ $user == root ]] || packages+=,sudo
  eval "$(apt-config shell http_proxy Acquire::http::Proxy https_proxy Acquire::https::Proxy)"
  utils/minimal_root.sh "$release" "$root" "$packages" >"$work/debootstrap.log" 2>&1 ||
    die "debootstrap failed; see $work/debootstrap.log"
  tar -xf "$work/tree.tar" -C "$root"
  install "$work/micromamba" "$root/usr/bin"
  if [[ $user != root ]]; then
    inside root useradd --create-home "$user"
    inside root chown -R "$user:" /kiwi
    echo "$user ALL=(ALL) NOPASSWD: ALL" >"$root/etc/sudoers.d/$user"
  fi
}

# The client is the host's, so that the new system holds only what the two commands install.
cli() {
  timeout 30 .cache/valkey/src/redis-cli -p "$port" "$@"
}

# Starts `make run` and waits for the first reply to a read. Sets make_pid.
start_server() {
  local deadline=$((SECONDS + start_timeout_s))
  inside "$user" make run &
  make_pid=$!
  until [[ $(cli DBSIZE 2>/dev/null) =~ ^[0-9]+$ ]]; do
    kill -0 "$make_pid" 2>/dev/null || die "make run ended before the server replied"
    ((SECONDS < deadline)) || die "the server did not reply within $start_timeout_s s"
    sleep 0.5
  done
}

signal_server() {
  kill "-$1" "$(cli INFO server | tr -d '\r' | sed -n 's/^process_id://p')"
}

report() {
  echo "$release as $user: $*" | tee -a "$work/report"
}

# Tests one release. It runs as root and as the first process of the private namespaces.
test_release() {
  readonly release=$1 user=$2 work=$3 root=$3/root
  trap 'exit 130' INT TERM
  umask 022
  port=$(tar -xOf "$work/tree.tar" kiwi/conf/kiwi.conf | sed -nE 's/^port *= *([0-9]+).*/\1/p' | sed -n 1p)
  [[ $port ]] || die "conf/kiwi.conf names no port"
  ! cli PING &>/dev/null || die "another server listens on port $port, which make run needs"
  echo "Creating a minimal Debian $release in $root"
  create_system
  [[ ! $(inside "$user" make -n programs 2>&1 >/dev/null) ]] || die "this version of make prints errors"

  local start=$SECONDS
  start_server
  report "make run gave its first reply after $((SECONDS - start)) s"
  [[ $(cli SET greeting hello) == OK ]] || die "SET failed"
  signal_server KILL
  wait "$make_pid" || true
  start_server
  [[ $(cli GET greeting) == hello ]] || die "the write did not survive kill -9"
  report "the write survived kill -9"
  signal_server TERM
  wait "$make_pid" || die "the server did not stop cleanly"

  start=$SECONDS
  inside "$user" make test || die "make test failed after $((SECONDS - start)) s"
  report "make test passed in $((SECONDS - start)) s"
}

main() {
  local keep=false status=0 summary="" commit micromamba target user work
  if [[ ${1:-} == --keep ]]; then keep=true && shift; fi
  (($#)) || die "usage: utils/fresh_root.sh [--keep] RELEASE[:user]..."
  micromamba=$(command -v micromamba) || die "micromamba is missing"
  deps/install.sh fresh
  deps/reference.sh
  commit=$(git rev-parse HEAD)

  trap 'exit 130' INT
  for target; do
    user=root
    [[ $target != *:user ]] || user=tester
    work=$(mktemp -d /var/tmp/kiwi-fresh.XXXXXX)
    touch "$work/report"
    cp "$micromamba" "$work/micromamba"
    git archive --prefix=kiwi/ -o "$work/tree.tar" "$commit"
    if as_root unshare --mount --pid --mount-proc --kill-child \
      "$self" --test-release "${target%:user}" "$user" "$work"; then
      summary+=$(<"$work/report")$'\n'
      $keep || as_root rm -rf --one-file-system "$work"
    else
      summary+=$(cat "$work/report" && echo "$target FAILED")$'\n'
      status=1
    fi
    [[ ! -d $work ]] || summary+="$target is kept in $work"$'\n'
  done
  printf '\n%s' "$summary"
  exit "$status"
}

if [[ ${1:-} == --test-release ]]; then test_release "${@:2}"; else main "$@"; fi
