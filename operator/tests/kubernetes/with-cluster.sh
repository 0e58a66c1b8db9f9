#!/usr/bin/env bash
# Runs a command beside a real Kubernetes with one node, and removes all of it afterwards:
#
#   with-cluster.sh COMMAND [ARGUMENT ...]     the command has $KUBECONFIG, and reaches pods and services by their addresses
#
# The node has a kubelet, containerd, runc, kube-proxy, CoreDNS at 10.88.0.1, eighty volumes of a default storage class, and the images
# kvserver:VERSION with $KVSERVER and moon-operator:VERSION with $OPERATOR. $OLD_KVSERVER and $OLD_OPERATOR give the images with
# the tag `previous`. There is no way out of its network.
#
# Start it as root. All else runs in namespaces of its own, as user 200000 of the machine, which must be able to read the programs and
# the working directory. So it can change neither control groups nor settings of the kernel. Limits and network policies are not enforced.
#
# From PATH: what control-plane.sh needs, kubelet, kube-proxy, coredns (conda-forge), containerd, ctr, runc, nft, ip, cc.
# $CNI_PATH has the programs of containernetworking-plugins (default /usr/lib/cni).
set -euo pipefail
self=$(realpath "$0")
(($#)) || { sed -n '2,4s/^# \{0,1\}//p' "$self" && exit 2; }
KVSERVER=$(realpath -e "${KVSERVER:-target/release/kvserver}")
OPERATOR=$(realpath -e "${OPERATOR:-operator/target/release/moon-operator}")
export KVSERVER OPERATOR

if [ -z "${CLUSTER_DIR:-}" ]; then
    CLUSTER_DIR=$(mktemp -d)
    export CLUSTER_DIR
    chown 200000:200000 "$CLUSTER_DIR"
    unshare --user sleep infinity &
    holder=$!
    trap 'kill $holder; rm -rf "$CLUSTER_DIR"' EXIT
    while [ "$(readlink /proc/$holder/ns/user)" = "$(readlink /proc/self/ns/user)" ]; do sleep 0.05; done
    echo '0 200000 70000' | tee /proc/$holder/uid_map >/proc/$holder/gid_map
    # The script is process 1 there: when it ends, the kernel ends all pods and removes their mounts.
    nsenter --user --target $holder --setuid 0 --setgid 0 \
        unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc bash "$self" "$@"
    exit
fi

dir=$CLUSTER_DIR
export HOME=$dir KUBECONFIG=$dir/control/kubeconfig
unset KUBERNETES_SERVICE_HOST KUBERNETES_SERVICE_PORT HTTP_PROXY HTTPS_PROXY http_proxy https_proxy
daemon() { "$@" </dev/null >"$dir/$1.log" 2>&1 & }
await() {
    local end=$((SECONDS + 180))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { tail -n 5 "$dir"/*.log; echo "FAIL: no success of: $*"; exit 1; }
        sleep 1
    done
}

# image NAME USER PROGRAM...: the first program is the entry point.
image() {
    local name=$1 user=$2 root=$dir/image-${1/:/-} library
    shift 2
    install -D -t "$root/usr/bin" "$@"
    [ ! -e "$root/usr/bin/kvserver" ] || ln -s kvserver "$root/usr/bin/kvctl"
    install -d -m 1777 "$root/data" "$root/tmp"
    for library in $(ldd "$@" | grep -oE '/[^ ]+\.so[^ ]*' | sort -u); do install -D "$library" "$root$library"; done
    # The loader finds libraries outside its own folders, such as those of a newer GCC, only with this file.
    install -D -m 644 /etc/ld.so.cache "$root/etc/ld.so.cache"
    mkdir "$root.parts"
    tar -C "$root" -cf "$root.parts/layer.tar" .
    printf '{"architecture":"%s","os":"linux","config":{"Entrypoint":["/usr/bin/%s"],"User":"%s","Env":["PATH=/usr/bin"]},
        "rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')" "${1##*/}" "$user" \
        "$(sha256sum <"$root.parts/layer.tar" | cut -d' ' -f1)" >"$root.parts/config.json"
    echo "[{\"Config\":\"config.json\",\"RepoTags\":[\"$name\"],\"Layers\":[\"layer.tar\"]}]" >"$root.parts/manifest.json"
    tar -C "$root.parts" -c config.json layer.tar manifest.json | ctr -n k8s.io images import --snapshotter native - >/dev/null
}

# images KVSERVER OPERATOR TAG
images() {
    image "kvserver:$3" 65532:65532 "$1"
    image "moon-operator:$3" 65532:65532 "$2" "$1"
}

hostname node0
mount --make-rshared /
for place in /run /var/lib /var/log; do mount -t tmpfs none $place; done
ip link set lo up
ip link add cni0 type bridge
ip address add 10.88.0.1/24 dev cni0
ip link set cni0 up
ip route add 10.96.0.0/24 dev cni0

mkdir "$dir/cni"
cat >"$dir/cni/pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.88.0.0/24"}}]}
END
cat >"$dir/containerd.toml" <<END
version = 2
root = "$dir/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = "pause:1"
containerd.snapshotter = "native"
cni.bin_dir = "${CNI_PATH:-/usr/lib/cni}"
cni.conf_dir = "$dir/cni"
END
# The node claims no share of the machine, and evicts nothing when the machine's disk is nearly full.
cat >"$dir/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 10.88.0.1
authentication: {x509: {clientCAFile: $dir/control/ca.crt}}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
featureGates: {KubeletInUserNamespace: true}
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
failCgroupV1: false
makeIPTablesUtilChains: false
evictionHard: {nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
volumePluginDir: $dir/flex
resolvConf: ""
clusterDNS: [10.88.0.1]
clusterDomain: cluster.local
END
cat >"$dir/proxy.yaml" <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
clientConnection: {kubeconfig: $KUBECONFIG}
bindAddress: 10.88.0.1
clusterCIDR: 10.88.0.0/24
oomScoreAdj: 0
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
END
printf '%s\n' 'cluster.local {' 'bind 10.88.0.1' 'kubernetes cluster.local {' "kubeconfig $KUBECONFIG test" '}' '}' \
    '. {' 'bind 10.88.0.1' 'template ANY ANY {' 'rcode NXDOMAIN' '}' '}' >"$dir/Corefile"

daemon containerd --config "$dir/containerd.toml"
API_ADDRESS=10.88.0.1 bash "${self%/*}/control-plane.sh" start "$dir/control" >/dev/null
await ctr version
echo '#include <unistd.h>
int main(void) { for (;;) pause(); }' | cc -x c -o "$dir/pause" -
image pause:1 0 "$dir/pause"
images "$KVSERVER" "$OPERATOR" "$("$KVSERVER" --version | cut -d' ' -f2)"
[ -z "${OLD_OPERATOR:-}" ] || images "$OLD_KVSERVER" "$OLD_OPERATOR" previous
daemon kubelet --config "$dir/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir "$dir/kubelet" --cert-dir "$dir/pki" --node-ip 10.88.0.1
daemon kube-proxy --config "$dir/proxy.yaml"
daemon coredns -conf "$dir/Corefile"
kubectl apply -f - >/dev/null <<END
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, allowVolumeExpansion: true,
  metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}, volumeBindingMode: WaitForFirstConsumer}
END
for i in {0..79}; do
    mkdir -p "$dir/volumes/$i"
    echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$i}, spec: {capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce],
  storageClassName: local, local: {path: $dir/volumes/$i},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}"
done | kubectl create -f - >/dev/null
await kubectl wait --for condition=Ready node/node0 --timeout 5s
# The command resolves names as a pod in the namespace `default` does.
printf 'nameserver 10.88.0.1\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n' >"$dir/resolv.conf"
mount --bind "$dir/resolv.conf" /etc/resolv.conf
echo "the cluster is ready after $SECONDS s" >&2

"$@"
