#!/bin/bash
# Runs a command beside a Kubernetes cluster of one node, with a real kubelet, containerd and kube-proxy:
#
#   cluster.sh DIRECTORY COMMAND...
#
# The cluster has namespaces and cgroups of its own, writes only to DIRECTORY, which must be new, and ends with the command.
# It needs root and cgroup v1. `cargo verify long kubernetes` installs the programs.
#
#   IMAGES      a directory with archives of images, among them localhost/pause:1
#   CNI         the directory of the CNI plugins
#   IP_VERSION  4 (the default) or 6
#
# DIRECTORY gets the logs, `kubeconfig`, and `pid`: a process in the cluster's network, for `nsenter --net --target`.
set -euo pipefail

CONTROLLERS=(cpu cpuacct cpuset memory devices freezer blkio pids)
directory=$(realpath "$1")

if [ "${IP_VERSION:-4}" = 6 ]; then
  node=fd00:50::1
  node_prefix=64
  pods=fd00:244::/64
  services=fd00:96::/112
else
  node=10.50.0.1
  node_prefix=24
  pods=10.244.0.0/24
  services=10.96.0.0/16
fi

# Makes a cgroup below the present one for each controller, and lists them in `cgroups`.
make_cgroups() {
  for controller in "${CONTROLLERS[@]}"; do
    parent=/sys/fs/cgroup/$controller$(awk -F: -v name="$controller" '$2 ~ "(^|,)" name "(,|$)" { print $3 }' /proc/self/cgroup)
    cgroup=$parent/cluster-$$
    mkdir -p "$cgroup"
    cgroups+=("$cgroup")

    # A new cpuset is empty, and takes no process.
    if [ "$controller" = cpuset ]; then
      cat "$parent/cpuset.cpus" >"$cgroup/cpuset.cpus"
      cat "$parent/cpuset.mems" >"$cgroup/cpuset.mems"
    fi
  done
}

remove_cgroups() {
  for cgroup in "${cgroups[@]}"; do
    # The kernel takes a moment to end the processes.
    for _ in $(seq 100); do
      [ -d "$cgroup" ] || continue 2
      find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.2
    done
    echo "could not remove $cgroup" >&2
  done
}

# Runs this script again, as the only child of the first process in new namespaces. Their processes and mounts end with it.
run_in_namespaces() {
  if [ ! -e /sys/fs/cgroup/cpuset/cpuset.cpus ]; then
    echo "this machine has no cgroup v1" >&2
    exit 1
  fi
  mkdir "$directory" "$directory"/{lib,log,cni}
  cgroups=()
  trap remove_cgroups EXIT
  make_cgroups

  (
    for cgroup in "${cgroups[@]}"; do
      echo $BASHPID >"$cgroup/cgroup.procs"
    done
    echo $BASHPID >"$directory/pid"
    export CLUSTER_IN_NAMESPACES=1
    exec unshare --net --mount --uts --ipc --pid --cgroup --fork --kill-child --mount-proc catatonit -- bash "$0" "$@"
  ) <&0 &
  # unshare ignores SIGTERM.
  trap 'kill -KILL $!' INT TERM
  wait $!
}

# Gives the node private copies of what it changes, and makes the rest of the machine read-only.
isolate() {
  hostname node
  umount --recursive /sys
  mount -t sysfs sysfs /sys
  mount -o remount,bind,ro /sys
  for path in /sys/fs/cgroup /run /opt; do
    mount -t tmpfs tmpfs $path
  done
  for controller in "${CONTROLLERS[@]}"; do
    mkdir "/sys/fs/cgroup/$controller"
    mount -t cgroup -o "$controller" cgroup "/sys/fs/cgroup/$controller"
  done

  mount --bind "$directory" "$directory"
  cd "$directory"
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount -o remount,bind,ro /

  # These settings are those of the whole machine. The kubelet insists on writing some, and gets ordinary files instead.
  for group in vm kernel fs; do
    mount --bind -o ro /proc/sys/$group /proc/sys/$group
  done
  for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
    cat "/proc/sys/$setting" >"${setting##*/}"
    mount --bind "${setting##*/}" "/proc/sys/$setting"
  done
}

make_network() {
  ip link set lo up
  if [ "${IP_VERSION:-4}" = 6 ]; then
    # Without the detection of duplicates, an address can be used at once.
    echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
  fi
  ip link add eth0 up type bridge
  ip address add $node/$node_prefix dev eth0
  # kube-proxy redirects these addresses, but a connection needs a route first.
  ip route add $services dev eth0
}

start_control_plane() {
  openssl genrsa -out accounts.key 2048
  echo admin,admin,1,system:masters >tokens.csv
  etcd >etcd.log 2>&1 &
  kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --advertise-address=$node \
    --token-auth-file=tokens.csv --authorization-mode=RBAC \
    --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key \
    --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=$services \
    --kubelet-preferred-address-types=InternalIP >api.log 2>&1 &

  kubectl config set-cluster test --server=https://127.0.0.1:6443 --insecure-skip-tls-verify
  kubectl config set-credentials admin --token=admin
  kubectl config set-context test --cluster=test --user=admin
  kubectl config use-context test
  timeout 300 sh -c 'until kubectl get --raw /readyz 2>/dev/null; do sleep 1; done'

  kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --root-ca-file=apiserver.crt \
    --flex-volume-plugin-dir=/run/flex >controllers.log 2>&1 &
  kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 >scheduler.log 2>&1 &
}

start_dns() {
  cat >Corefile <<END
.:53 {
    bind $node
    kubernetes cluster.local {
        kubeconfig kubeconfig test
    }
}
END
  coredns >dns.log 2>&1 &
}

start_containerd() {
  cat >cni/pods.conflist <<END
{
  "cniVersion": "1.0.0",
  "name": "pods",
  "plugins": [{
    "type": "bridge",
    "isDefaultGateway": true,
    "hairpinMode": true,
    "ipam": {"type": "host-local", "ranges": [[{"subnet": "$pods"}]]}
  }]
}
END
  cat >containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$CNI", conf_dir = "$directory/cni"}
END
  containerd --config containerd.toml >containerd.log 2>&1 &

  timeout 120 sh -c 'until ctr version >/dev/null 2>&1; do sleep 1; done'
  for archive in "$IMAGES"/*.tar; do
    ctr --namespace k8s.io images import "$archive"
  done
}

# The flags keep both from changing limits of the machine, and from reacting to its full disk.
start_node() {
  kubelet --kubeconfig=kubeconfig --node-ip=$node --container-runtime-endpoint=unix:///run/containerd/containerd.sock \
    --cluster-dns=$node --cluster-domain=cluster.local --resolv-conf= --volume-plugin-dir=/run/flex \
    --oom-score-adj=0 --max-open-files="$(ulimit -Hn)" --make-iptables-util-chains=false --enforce-node-allocatable= \
    --image-gc-high-threshold=100 --eviction-hard='memory.available<1Mi' --local-storage-capacity-isolation=false \
    >kubelet.log 2>&1 &
  kube-proxy --kubeconfig=kubeconfig --proxy-mode=nftables --oom-score-adj=0 --conntrack-max-per-core=0 \
    --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 >proxy.log 2>&1 &

  kubectl wait --for=create node/node --timeout=120s
  kubectl wait --for=condition=ready node/node --timeout=120s
}

# The cluster has no provisioner, so claims take these.
make_volumes() {
  for number in $(seq 7); do
    mkdir lib/volume-"$number"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/lib/volume-$number}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}
END
  done | kubectl create -f -
}

if [ -z "${CLUSTER_IN_NAMESPACES:-}" ]; then
  run_in_namespaces "$@"
  exit
fi

IMAGES=$(realpath "$IMAGES")
export KUBECONFIG=$directory/kubeconfig HOME=$directory TMPDIR=/run
# Standard output belongs to the command.
{
  isolate
  make_network
  start_control_plane
  start_dns
  start_containerd
  start_node
  make_volumes
} >&2
exec "${@:2}"
