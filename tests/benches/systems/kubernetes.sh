# Drives one node of Kubernetes for one_node.sh. Its programs are on the PATH, and the variable CNI names the folder of the CNI plugins.
# All rates, periods and features have their defaults. The settings here connect the programs, or keep them from changing the machine.
# shellcheck shell=bash disable=SC2154 # one_node.sh sets `work`.

CNI=${CNI:-/usr/lib/cni}
POD_ADDRESSES=10.88.0.0/24

version() {
    local program
    for program in etcd kube-{apiserver,controller-manager,scheduler,proxy} kubelet kubectl coredns containerd ctr runc nft openssl \
        "$CNI/ptp"; do
        command -v "$program" >/dev/null || { echo "$program is missing" >&2; return 1; }
    done
    kubelet --version | sed 's/^Kubernetes v//'
}

cli() (become 1 kubectl --kubeconfig "$work/1/kubeconfig" "$@")

start() {
    become 1 "$@" >"$work/log-$1" 2>&1 </dev/null &
    disown
}

protect_machine() {
    local folder setting file
    for folder in /var/log /var/lib /usr/libexec; do
        [ ! -d "$folder" ] || mount -t tmpfs none "$folder"
    done
    # The kubelet wants these settings of the whole kernel. It gets private files in their place.
    for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
        kernel/keys/root_max{keys=1000000,bytes=25000000}; do
        file=$(mktemp)
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
}

# With cgroup v1, runc computes paths from the first mount of each hierarchy. So only the folder of `apart` stays, and not the mount below it.
drop_covered_cgroups() {
    local folder
    mkdir /run/aside
    for folder in $(findmnt -ln -t cgroup -o TARGET | sort | uniq -d); do
        mount --move "$folder" /run/aside
        umount "$folder"
        mount --move /run/aside "$folder"
    done
}

write_settings() {
    mkdir pki cni
    openssl genrsa -out pki/key 2048 2>/dev/null
    echo bench,admin,1,system:masters >pki/tokens
    cat >kubeconfig <<END
apiVersion: v1
kind: Config
current-context: bench
clusters: [{name: bench, cluster: {server: "https://$(address 1):6443", certificate-authority: $PWD/pki/apiserver.crt}}]
users: [{name: admin, user: {token: bench}}]
contexts: [{name: bench, context: {cluster: bench, user: admin}}]
END
    cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods",
 "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "$POD_ADDRESSES", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
    cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
disabled_plugins = ["io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/task:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$CNI", conf_dir = "$PWD/cni"}
END
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDNS: [$(address 1)]
clusterDomain: cluster.local
resolvConf: ""
protectKernelDefaults: true
makeIPTablesUtilChains: false
oomScoreAdj: 0
# Swap, old cgroups or a nearly full disk of the machine must not end the run.
failSwapOn: false
failCgroupV1: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
END
    cat >Corefile <<END
.:53 {
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $PWD/kubeconfig bench
    }
}
END
}

start_node() {
    protect_machine
    drop_covered_cgroups
    cd "$work/1" || return
    write_settings
    start etcd --data-dir etcd
    start containerd --config containerd.toml
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$(address 1)" --service-cluster-ip-range 10.96.0.0/24 \
        --cert-dir pki --token-auth-file pki/tokens --authorization-mode Node,RBAC \
        --service-account-key-file pki/key --service-account-signing-key-file pki/key --service-account-issuer https://h1
    await cli get --raw /readyz
    await ctr --address /run/containerd/containerd.sock --namespace k8s.io images import "$work/task.tar"
    # As with kubeadm, each controller has an account of its own.
    start kube-controller-manager --kubeconfig kubeconfig --use-service-account-credentials --service-account-private-key-file pki/key \
        --root-ca-file pki/apiserver.crt
    start kube-scheduler --kubeconfig kubeconfig
    start kubelet --kubeconfig kubeconfig --config kubelet.yaml --root-dir "$PWD/kubelet" --cert-dir pki --node-ip "$(address 1)"
    start kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --cluster-cidr "$POD_ADDRESSES" --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
    start coredns -conf Corefile
    await cli wait --for condition=Ready node/h1
    await cli get serviceaccount default
    # Pods would start without these two, and their memory would not count.
    await request 1 http://127.0.0.1:10256/healthz
    await on 1 /bin/busybox nslookup -type=a kubernetes.default.svc.cluster.local "$(address 1)"
}

apply() { cli apply -f "$1" && cli rollout status --timeout "${PATIENCE}s" deployment/web; }
delete() { cli delete --cascade=foreground --timeout "${PATIENCE}s" -f "$1"; }

# Kubernetes cuts its times to whole seconds, so the middle of that second counts.
explain() {
    local last
    last=$(cli get pods -o 'jsonpath={..conditions[?(@.type=="PodScheduled")].lastTransitionTime}' | tr ' ' '\n' | sort | tail -1)
    report_time scheduled_50 "$1" "$(date -d "$last" +%s)500000"
}
