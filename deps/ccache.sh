#!/bin/sh
# Usage: deps/ccache.sh COMPILER ARGUMENT...
#
# Runs ccache, and makes sure that the key of a precompiled header of g++ covers every byte of its sources:
# - The previous output is removed, because ccache would hash it in place of the sources.
# - Depend mode keeps ccache from hashing the preprocessor's output, which has no comments. For `#pragma once`, g++
#   recognises a precompiled file by its checksum, so it would include a file twice whose comments have changed.
previous=
for argument in "$@"; do
  case "$previous $argument" in "-o "*.gch) rm -f "$argument" && export CCACHE_DEPEND=1 ;; esac
  previous=$argument
done
exec ccache "$@"
