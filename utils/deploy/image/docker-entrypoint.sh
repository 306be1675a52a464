#!/bin/sh
# Runs the container's command. One that begins with a flag or a configuration file is for the server.
case $1 in
  -* | *.conf) set -- kiwi-server "$@" ;;
esac
case ${1##*/} in
  kiwi-server | redis-server | valkey-server)
    set -f
    # shellcheck disable=SC2086
    set -- "$@" $VALKEY_EXTRA_FLAGS
    ;;
esac
exec "$@"
