#!/bin/bash
# Usage: deps/toolchain.sh TOOL...
#
# Makes sure of GCC 16 (`gcc`), CMake 4.4 (`cmake`) or Node.js 26 (`node`). Debian 12 and 13 have older versions. A tool
# that is missing or too old comes from conda-forge, and appears in .cache/bin, which the Makefile puts first on the PATH.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly bin=$PWD/.cache/bin
PATH=$bin:$PATH

die() {
  echo "deps/toolchain.sh: $*" >&2
  exit 1
}

# provide PROGRAM VERSION PACKAGE succeeds if it had to install the package, into .cache/PROGRAM.
provide() {
  local -r program=$1 wanted=$2 package=$3
  local found
  found=$("$program" --version 2>/dev/null | sed -nE '1s/.*[ v]([0-9]+\.[0-9.]+).*/\1/p' || true)
  if [[ $found ]] && sort -VC <<<"$wanted"$'\n'"$found"; then return 1; fi
  command -v micromamba >/dev/null ||
    die "Kiwi needs $program $wanted or later, but found ${found:-none}. Put a newer one on the PATH, or install" \
      "micromamba (https://mamba.readthedocs.io), with which this script gets it."
  deps/conda.sh "$program" "$package=$wanted" || die "cannot install $package $wanted"
  mkdir -p "$bin"
}

for tool; do
  case $tool in
    gcc)
      if provide g++ 16 "gxx_impl_linux-$(uname -m | sed s/x86_64/64/)"; then
        # Programs would search that folder first, which also has a libzstd. deps/compiler.cmake sets their search path.
        sed -i 's/%{!static:-rpath [^}]*}//' .cache/g++/lib/gcc/*/*/specs
        # Without --sysroot, the compiler would see conda-forge's C library instead of the system's libraries.
        for name in gcc g++ cc c++; do
          printf '#!/bin/sh\nexec "%s" --sysroot=/ "$@"\n' "$PWD/.cache/g++/bin/$(uname -m)-conda-linux-gnu-$name" >"$bin/$name"
          chmod +x "$bin/$name"
        done
        for name in gcc-ar gcc-ranlib gcov; do ln -sf "../g++/bin/$(uname -m)-conda-linux-gnu-$name" "$bin/$name"; done
      fi
      ;;
    cmake) if provide cmake 4.4 cmake; then ln -sf ../cmake/bin/{cmake,ctest} "$bin"; fi ;;
    node) if provide node 26 nodejs; then ln -sf ../node/bin/{node,npm} "$bin"; fi ;;
    *) die "unknown tool '$tool'; the tools are gcc, cmake and node" ;;
  esac
done
