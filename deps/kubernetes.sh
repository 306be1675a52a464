#!/bin/bash
# Usage: deps/kubernetes.sh [cluster]
#
# Installs Helm from conda-forge into .cache/kubernetes. With `cluster`, it also installs the programs that
# tests/deploy/kubernetes/local.sh runs.
set -euo pipefail
cd "$(dirname "$0")/.."

deps/install.sh kubernetes
deps/conda.sh kubernetes kubernetes-helm
if [[ ${1:-} == cluster ]]; then
  deps/install.sh kubernetes-cluster
  deps/conda.sh kubernetes-cluster kubernetes-{server,node,client}=1.34 etcd coredns
fi
