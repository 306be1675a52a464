#!/bin/bash
# Runs a Kubernetes cluster of three nodes on this machine, without Docker and without pulling an image. etcd, the
# control plane, CoreDNS, and on each node containerd, runc, CNI, the kubelet and kube-proxy are the real programs. All
# of them live in namespaces of their own, with no route out. The script needs root and cgroup v1.
#
#   local.sh up                       installs the programs, and starts the cluster
#   local.sh run COMMAND...           runs a command that can reach the cluster, with KUBECONFIG set
#   local.sh load ARCHIVE             gives all nodes an image in the format of `docker save`
#   local.sh crash NODE | start NODE  disconnects a node and kills its processes | starts it again
#   local.sh dns SECONDS              sets how long DNS answers are cached; at first, 30 seconds
#   local.sh down                     ends everything, and removes the cgroups and the state
#
# The folder STATE (build/kubernetes) holds the kubeconfig, the logs and the volumes. MEMORY (5G) limits the cluster.
set -euo pipefail
SELF=$(realpath "$0")
ROOT=${SELF%/tests/*}
STATE=$(realpath -m "${STATE:-$ROOT/build/kubernetes}")
export STATE KUBECONFIG=$STATE/kubeconfig PATH=$ROOT/.cache/kubernetes-cluster/bin:$ROOT/.cache/kubernetes/bin:$PATH
NODES="1 2 3"
CONTROLLERS="cpu cpuacct cpuset memory devices freezer blkio pids systemd"
NAMESPACES=(--net --mount --pid --cgroup --uts --ipc)
PLANE=10.200.0.254
CPU_SHARES=16384

die() { echo "local.sh: $*" >&2; exit 1; }
wait_for() { for _ in $(seq 360); do "$@" &>/dev/null && return; sleep 0.5; done; die "timed out: $*"; }
daemon() { "${@:2}" </dev/null >>"$STATE/logs/$1.log" 2>&1 & }
init_of() { pid=$(<"$STATE/$1.pid") && [[ $(<"/proc/$pid/comm") == unshare ]] && pgrep --oldest --parent "$pid"; }

# The new cgroup must lie below the present one, which differs between controllers. At the root of the
# hierarchy, the cluster would leave the limits of its caller. A new cpuset admits nobody until it has CPUs and memory.
enter_new_cgroup() {
  for controller in $CONTROLLERS; do
    parent=/sys/fs/cgroup/$controller$(sed -En "s/^[0-9]+:(name=)?$controller://p" /proc/self/cgroup)
    mkdir -p "$parent/$1"
    if [[ $controller == cpuset ]]; then for f in cpus mems; do cat "$parent/cpuset.$f" >"$parent/$1/cpuset.$f"; done; fi
    echo $BASHPID >"$parent/$1/cgroup.procs"
    echo "$parent/$1"
  done
}

# A kubelet rewrites vm.overcommit_memory, kernel.panic and four more values of the whole machine. So /proc/sys
# and /sys are read-only, except for the network namespace's own values, and files with the wanted values cover the six.
# A cgroup namespace alone hides nothing. Only a new mount shows our subtree as the root. Unmount the old ones,
# or runc finds them first.
isolate() {
  [[ $$ == 1 ]]  # Never outside of new namespaces.
  umount --recursive --lazy /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs cgroups /sys/fs/cgroup
  for controller in $CONTROLLERS; do
    mkdir "/sys/fs/cgroup/$controller"
    mount -t cgroup -o "${controller/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$controller"
  done
  mount -t tmpfs run /run
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
  for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run) && echo "${pair#*=}" >"$file" && mount --bind "$file" "/proc/sys/${pair%=*}"
  done
  [[ ! -w /proc/sys/vm/swappiness ]]
  hostname "$1"
  ip link set lo up
  echo 1 >/proc/sys/net/ipv4/ip_forward
}

routes_to_pods() { for n in $NODES; do [[ $n == "$1" ]] || ip route add "10.244.$n.0/24" via "10.200.0.$n"; done; }

plane() {
  isolate plane
  cd "$STATE"
  ip link add switch address 02:00:00:00:00:fe type bridge
  ip address add $PLANE/24 dev switch
  ip link set switch up
  echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables
  routes_to_pods 0
  echo "nameserver $PLANE" >/run/resolv.conf && mount --bind /run/resolv.conf /etc/resolv.conf
  openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=kubernetes -keyout key -out certificate \
    -addext "subjectAltName=IP:$PLANE,IP:10.96.0.1,DNS:kubernetes.default.svc" 2>/dev/null
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >tokens
  (umask 077; cat >kubeconfig) <<END
apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: "https://$PLANE:22443", certificate-authority: $STATE/certificate}}]
users: [{name: test, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
END
  daemon etcd etcd --data-dir=etcd --unsafe-no-fsync
  daemon api kube-apiserver --etcd-servers=http://127.0.0.1:2379 --secure-port=22443 --advertise-address=$PLANE \
    --tls-cert-file=certificate --tls-private-key-file=key --token-auth-file=tokens --authorization-mode=RBAC \
    --service-account-issuer=test --service-account-key-file=key --service-account-signing-key-file=key \
    --service-cluster-ip-range=10.96.0.0/16 --kubelet-preferred-address-types=InternalIP
  wait_for kubectl get --raw /readyz
  daemon controllers kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 \
    --root-ca-file=certificate --service-account-private-key-file=key --flex-volume-plugin-dir=/run/plugins
  daemon scheduler kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
  dns 30
  volumes | kubectl create -f - >/dev/null
  touch plane.ready
  wait
}

# Cluster DNS caches the old address of a pod, and also its absence.
# CoreDNS defaults to 5 s, many clusters set 30 s, and recent versions of kubeadm cache nothing (0).
dns() {
  cat >"$STATE/Corefile" <<END
cluster.local {
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG test
    ttl $1
  }
  $( (($1 == 0)) || echo cache 30)
}
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
  [[ ! -e $STATE/dns.pid ]] || kill -KILL "$(cat "$STATE/dns.pid")"
  daemon dns coredns -conf "$STATE/Corefile"
  echo $! >"$STATE/dns.pid"
}

# The kubelet ignores fsGroup for hostPath volumes, but not for local ones. These fit every node, so they follow
# their pods as a cloud's disks do. Their size is not enforced, and each is used only once.
volumes() {
  cat <<END
kind: StorageClass
apiVersion: storage.k8s.io/v1
metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END
  for n in $(seq 200); do
    mkdir -p "$STATE/volumes/v$n" && mkdir -m 700 "$STATE/volumes/v$n/lost+found"
    cat <<END
---
kind: PersistentVolume
apiVersion: v1
metadata: {name: v$n}
spec:
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: standard
  local: {path: $STATE/volumes/v$n}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
END
  done
}

node() {
  isolate "node$1"
  mkdir -p "$STATE/node$1"/{lib,log,cni} && cd "$STATE/node$1"
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount --make-rshared /  # The kubelet wants this. It is safe only because unshare has made all mounts private first.
  wait_for ip link set eth0 up
  ip address add "10.200.0.$1/24" dev eth0
  ip route add default via $PLANE
  routes_to_pods "$1"
  # The address of a deleted pod must swallow packets, as it does in most networks.
  ip route add blackhole "10.244.$1.0/24"
  cat >cni/10-pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
  "ipam": {"type": "host-local", "subnet": "10.244.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  # Root may lack CAP_SYS_RESOURCE, and then cannot lower an OOM score. Nothing here asks for that, so the
  # priorities of pods under a whole node's memory pressure cannot be tested. The limits of containers do work.
  cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$PWD/cni"
END
  # On a full disk, the kubelet would delete images that nobody can pull again.
  cat >kubelet.yaml <<END
kind: KubeletConfiguration
apiVersion: kubelet.config.k8s.io/v1beta1
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
protectKernelDefaults: true
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
clusterDNS: [$PLANE]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /run/plugins
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 0%, imagefs.available: 0%}
END
  daemon "node$1-containerd" containerd --config containerd.toml
  wait_for ctr version
  ctr --namespace k8s.io images import "$STATE/pause.tar"
  daemon "node$1-kubelet" kubelet --config=kubelet.yaml --kubeconfig="$KUBECONFIG" --node-ip="10.200.0.$1" \
    --node-labels="topology.kubernetes.io/zone=zone$(($1 % 3))"
  wait_for kubectl get node "node$1"
  # By default, kube-proxy resizes the machine's conntrack table.
  daemon "node$1-proxy" kube-proxy --kubeconfig="$KUBECONFIG" --proxy-mode=iptables --conntrack-max-per-core=0 \
    --oom-score-adj=0
  wait
}

plug() {
  (
    enter_new_cgroup "node$1" >/dev/null
    # A real node has processors of its own. With the default weight, all its pods would get as much time as one
    # thread of Helm or of the API server, and stall for seconds.
    echo $CPU_SHARES >"/sys/fs/cgroup/cpu/node$1/cpu.shares"
    exec setsid unshare "${NAMESPACES[@]}" --mount-proc --kill-child "$SELF" _ node "$1"
  ) </dev/null >>"$STATE/logs/node$1.log" 2>&1 &
  echo $! >"$STATE/node$1.pid"
  wait_for init_of "node$1"
  ip link add "cable$1" type veth peer name eth0 address "02:00:00:00:00:0$1" netns "$(init_of "node$1")"
  ip link set "cable$1" master switch up
}
unplug() { ip link delete "cable$1"; kill -KILL "$(init_of "node$1")"; }
enter() { exec nsenter --target "$(init_of "$1")" "${NAMESPACES[@]}" env --chdir="$PWD" "${@:2}"; }

# Every pod needs the image "pause", which cannot be pulled. Debian's static catatonit does the same job.
pause_image() (
  mkdir "$STATE/pause" && cd "$STATE/pause"
  tar --dereference -cf layer.tar -C "$(dirname "$(command -v catatonit)")" catatonit
  printf '{"architecture": "%s", "os": "linux", "config": {"Entrypoint": ["/catatonit", "-P"]},
    "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' "$(dpkg --print-architecture)" \
    "$(sha256sum layer.tar | cut -c-64)" >config.json
  echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >manifest.json
  tar -cf ../pause.tar manifest.json config.json layer.tar
)

case ${1:-} in
  up)
    [[ -w /sys/fs/cgroup/memory ]] || die "this needs root and cgroup v1. Use kind.sh instead, with CLUSTER=kind"
    [[ ! -e $STATE ]] || die "$STATE exists. If it is left from an earlier cluster, run local.sh down"
    "$ROOT/deps/kubernetes.sh" cluster
    mkdir -p "$STATE/logs"
    pause_image
    (
      enter_new_cgroup "kubernetes-$$" >"$STATE/cgroups"
      echo "${MEMORY:-5G}" >"$(grep /memory/ "$STATE/cgroups")/memory.limit_in_bytes"
      # On a busy machine, the whole cgroup would get as much time as one process.
      echo $CPU_SHARES >"$(grep /cpu/ "$STATE/cgroups")/cpu.shares"
      exec env -i PATH="$PATH" HOME="$STATE" STATE="$STATE" \
        setsid unshare "${NAMESPACES[@]}" --mount-proc --kill-child "$SELF" _ plane
    ) </dev/null >"$STATE/logs/plane.log" 2>&1 &
    echo $! >"$STATE/plane.pid"
    wait_for test -e "$STATE/plane.ready"
    for n in $NODES; do "$SELF" start "node$n"; done
    for n in $NODES; do wait_for "$SELF" run kubectl wait --for=condition=Ready "node/node$n"; done
    ;;
  run)
    [[ -z ${INSIDE:-} ]] || exec "${@:2}"
    # nsenter joins the cgroup namespace, but not the cgroups.
    while read -r group; do echo $$ >"$group/cgroup.procs"; done <"$STATE/cgroups"
    enter plane env -i PATH="$PATH" HOME="$STATE" STATE="$STATE" KUBECONFIG="$KUBECONFIG" INSIDE=1 "${@:2}"
    ;;
  load) for n in $NODES; do "$SELF" run "$SELF" _ enter "node$n" ctr --namespace k8s.io images import - <"$2"; done ;;
  start) "$SELF" run "$SELF" _ plug "${2#node}" ;;
  crash) "$SELF" run "$SELF" _ unplug "${2#node}" ;;
  dns) "$SELF" run "$SELF" _ dns "$2" ;;
  down)
    # The end of process 1 takes all processes, mounts, links and firewall rules with it. Only the cgroups stay.
    if init=$(init_of plane); then kill -KILL "$init"; fi
    while read -r group; do
      [[ ! -e $group ]] || wait_for find "$group" -depth -type d -delete
    done <"$STATE/cgroups"
    rm -rf --one-file-system "$STATE"
    ;;
  _) "${@:2}" ;;
  *) sed -n '2,/^set /s/^# \?//p' "$SELF"; exit 2 ;;
esac
