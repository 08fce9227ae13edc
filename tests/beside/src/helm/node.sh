#!/bin/bash
# One node of Kubernetes: `node.sh ADDRESS CGROUP SANDBOX_IMAGE CNI_FOLDER`, in an empty folder. It opens its API at ~/api.sock when it is ready.
# The script is the first process of its namespaces, so all programs and pods end with it.
set -euo pipefail
address=$1 cgroup=$2 sandbox=$3 cni=$4

if [ "${5:-}" != inside ]; then
    for program in etcd kube-{apiserver,controller-manager,scheduler,proxy} kubelet kubectl coredns containerd runc nft openssl "$cni/ptp"; do
        command -v "$program" >/dev/null || { echo "$program is missing: see docs/design/beside-helm.md" >&2 && exit 1; }
    done
    # The test finds the containers of a host below this cgroup.
    top=/sys/fs/cgroup/pids
    [ -d $top ] || { echo "the node needs a machine with cgroup v1" >&2 && exit 1; }
    mkdir -p "$top/$cgroup"
    echo 0 >"$top/$cgroup/cgroup.procs"
    exec unshare --cgroup --mount --pid --uts --ipc --fork --kill-child --mount-proc bash "$0" "$@" inside
fi

# runc needs mounts that begin at the root of its cgroup namespace. Only the hierarchies that `.ci/apart` cleans are mounted.
umount --lazy /sys/fs/cgroup
mount -t tmpfs none /sys/fs/cgroup
for controllers in $(cut -d: -f2 /proc/self/cgroup | grep -E '^(memory|pids|cpu|blkio|devices|freezer)'); do
    mkdir "/sys/fs/cgroup/$controllers"
    mount -t cgroup -o "$controllers" none "/sys/fs/cgroup/$controllers"
done

for folder in /run /var/log /var/lib /usr/libexec; do mount -t tmpfs none $folder; done
mount --make-rshared /var/lib
mkdir -p log pki cni ~/.kube
# The kubelet wants these settings of the whole kernel. It gets private files in their place.
for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} kernel/keys/root_max{keys=1000000,bytes=25000000}; do
    file=$(mktemp -p .)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
echo "nameserver $address" >resolv.conf
mount --bind resolv.conf /etc/resolv.conf
hostname k1
ip route replace default dev eth0
echo 1 >/proc/sys/net/ipv4/ip_forward

openssl genrsa -out pki/key 2048 2>/dev/null
echo 'test,admin,1,system:masters' >pki/tokens
config=~/.kube/config
cat >$config <<END
apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: "https://127.0.0.1:6443", insecure-skip-tls-verify: true}}]
users: [{name: test, user: {token: test}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
END
cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods",
 "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.88.0.0/16", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$sandbox"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$cni", conf_dir = "$PWD/cni"}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
protectKernelDefaults: true
makeIPTablesUtilChains: false
oomScoreAdj: 0
clusterDNS: [$address]
clusterDomain: cluster.local
# With a cache, a new pod may get the old value by chance.
configMapAndSecretChangeDetectionStrategy: Get
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: "0%"}
END
cat >Corefile <<END
.:53 {
    bind $address
    kubernetes cluster.local {
        kubeconfig $config test
    }
}
END
# rswarm reads HTTPRoutes, so its judge is a cluster that has their API.
cat >routes.yaml <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: httproutes.gateway.networking.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: gateway.networking.k8s.io
  scope: Namespaced
  names: {kind: HTTPRoute, plural: httproutes}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
END

start() { "$@" >"log/$1" 2>&1 & }
await() {
    until "$@" >log/await 2>&1; do
        [ $SECONDS -lt 200 ] || exit 1
        sleep 2
    done
}
trap 'tail -n 2 log/* >&2' EXIT
start etcd --data-dir etcd
start containerd -c containerd.toml
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir pki --token-auth-file pki/tokens --advertise-address "$address" \
    --service-account-key-file pki/key --service-account-signing-key-file pki/key --service-account-issuer https://k1 \
    --service-cluster-ip-range 10.96.0.0/16 --disable-admission-plugins ServiceAccount
await kubectl get --raw /readyz
kubectl create -f routes.yaml
start kube-controller-manager --kubeconfig $config --leader-elect=false --secure-port 0 --kube-api-qps 200 --pvclaimbinder-sync-period 3s
start kube-scheduler --kubeconfig $config --leader-elect=false --secure-port 0
start kubelet --config kubelet.yaml --kubeconfig $config --root-dir /var/lib/kubelet --cert-dir "$PWD/pki" --node-ip "$address"
start kube-proxy --kubeconfig $config --proxy-mode nftables --cluster-cidr 10.88.0.0/16 --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
start coredns -conf Corefile
await kubectl wait --for condition=Ready node/k1
start kubectl proxy --unix-socket ~/api.sock
# A node that lacks one of its programs would give wrong answers.
wait -n
