#!/bin/sh
# Usage: utils/processors.sh [CGROUP_FOLDER]
#
# Prints the number of processors that this process may use. nproc alone ignores the quota of a container.
cgroup=${1:-/sys/fs/cgroup}
cat "$cgroup/cpu.max" "$cgroup/cpu/cpu.cfs_quota_us" "$cgroup/cpu/cpu.cfs_period_us" 2>/dev/null | xargs |
  awk -v count="$(nproc)" '$1 + 0 > 0 && $1 / $2 < count { count = int(($1 + $2 - 1) / $2) } END { print count }'
