#!/bin/bash
# Offers the commands of local.sh for a cluster of kind. It needs Docker, kind and kubectl.
set -euo pipefail
STATE=$(realpath -m "${STATE:-$(dirname "$0")/../../../build/kubernetes}")
export KUBECONFIG=$STATE/kubeconfig KIND_CLUSTER_NAME=kiwi-test

dns() {
  kubectl -n kube-system create configmap coredns --dry-run=client -o yaml --from-literal=Corefile=".:53 {
    health
    ready
    kubernetes cluster.local {
      ttl $1
    }
    forward . /etc/resolv.conf
    $( (($1 == 0)) || echo cache "$1")
  }" | kubectl replace -f -
  kubectl -n kube-system rollout restart deployment/coredns
  kubectl -n kube-system rollout status deployment/coredns --timeout=5m
}

case ${1:-} in
  up)
    mkdir -p "$STATE"
    kind create cluster --wait=5m --config=- <<END
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
END
    kubectl wait --for=condition=Ready nodes --all --timeout=5m
    # DNS must outlive the workers that the tests drain and crash.
    kubectl -n kube-system patch deployment coredns \
      -p '{"spec": {"template": {"spec": {"nodeSelector": {"node-role.kubernetes.io/control-plane": ""}}}}}'
    dns 30
    ;;
  run) exec "${@:2}" ;;
  load) kind load image-archive "$2" ;;
  crash) docker kill "$2" ;;
  start) docker start "$2" ;;
  dns) dns "$2" ;;
  down) kind delete cluster && rm -f "$KUBECONFIG" && rmdir "$STATE" ;;
  *) echo "usage: kind.sh up | run COMMAND... | load ARCHIVE | crash NODE | start NODE | dns SECONDS | down"; exit 2 ;;
esac
