# Runs make targets as stages and prints a table of their results. .ci/run and .ci/nightly source this file.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

export WERROR=ON
export PYTEST_ADDOPTS="${PYTEST_ADDOPTS:-} --fail-on-skip"
scratch=$(mktemp -d) || exit
trap 'rm -rf "$scratch"' EXIT

# stage NAME COMMAND... runs the command and adds a row to the table. It may run in the background.
stage() {
  local TIMEFORMAT='%0R %0U %0S' result=passed wall user system
  echo "=== $1"
  { time "${@:2}" 2>&3; } 3>&2 2>"$scratch/$1.time" || result=FAILED
  read -r wall user system < <(tail -n 1 "$scratch/$1.time")
  printf '%-14s %-7s %7d %11d\n' "$1" "$result" "$wall" $((user + system)) >>"$scratch/table"
}

# finish COUNT prints the table, and succeeds only if COUNT stages have passed.
finish() {
  printf '\n%-14s %-7s %7s %11s\n' stage result seconds processor
  cat "$scratch/table"
  printf '%-22s %7d\n' total "$SECONDS"
  (($(grep -c ' passed ' "$scratch/table") == $1))
}
