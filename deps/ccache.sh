#!/bin/sh
# Usage: deps/ccache.sh COMPILER ARGUMENT...
#
# Runs ccache, but first removes the precompiled header that the command is about to write. Otherwise ccache would
# hash that stale file in place of the headers, and could return the result of another checkout.
previous=
for argument in "$@"; do
  case "$previous $argument" in "-o "*.gch) rm -f "$argument" ;; esac
  previous=$argument
done
exec ccache "$@"
