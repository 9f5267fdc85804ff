#!/bin/bash
# The node's first process: starts Kubernetes and its add-ons, and creates /var/lab/ready.
set -euo pipefail
NODE=10.244.0.1
# The servers outside the cluster, as in the Corefile.
INGRESS=10.244.1.1
REGISTRY=10.244.1.2
S3=10.244.1.3
BACKEND=10.244.1.4
CPUS=16
export KUBECONFIG=/var/lab/kubeconfig

daemon() { # NAME COMMAND...
    { "${@:2}" &> "logs/$1.log" || echo "$1 has exited" | tee exited; } &
}

await() {
    for _ in $(seq 480); do
        "$@" &> /dev/null && return
        [ ! -e exited ] || break
        sleep 0.5
    done
    "$@"
}

mount_cgroups_v1() {
    local name directory
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ name _; do
        directory=${name#name=}
        directory=/sys/fs/cgroup/${directory:-unified}
        mkdir "$directory"
        if [ "$name" ]; then mount -t cgroup -o "$name" cgroup "$directory"; else mount -t cgroup2 cgroup2 "$directory"; fi
    done < /proc/self/cgroup
}

mount_cgroups_v2() {
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    # Only a cgroup without processes can enable controllers for the pods.
    mkdir /sys/fs/cgroup/services
    echo $$ > /sys/fs/cgroup/services/cgroup.procs
    sed -E 's/\w+/+&/g' /sys/fs/cgroup/cgroup.controllers > /sys/fs/cgroup/cgroup.subtree_control
}

mount_kernel_files() {
    local name pair
    for number in $(seq 0 127); do mknod "/dev/loop$number" b 7 "$number"; done
    # Only the hierarchies that exist. In this cgroup namespace, their roots are the cluster's own subtree.
    if grep -q '[:,]memory[:,]' /proc/self/cgroup; then mount_cgroups_v1; else mount_cgroups_v2; fi
    # A kubelet sets these for the whole machine. Here it sees private files, and cannot write the real ones.
    mkdir kernel
    for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        name=${pair%=*}
        echo "${pair#*=}" > "kernel/${name##*/}"
        mount --bind "kernel/${name##*/}" "/proc/sys/$name"
    done
    # The kubelet counts these directories, so that the chart's default requests fit on a small machine.
    mount -t tmpfs tmpfs /sys/devices/system
    for number in $(seq 0 $((CPUS - 1))); do mkdir -p "/sys/devices/system/cpu/cpu$number"; done
    echo "0-$((CPUS - 1))" > /sys/devices/system/cpu/online
    mount -o remount,ro /sys/devices/system
    mount --make-rshared /
}

create_network() {
    hostname node1
    printf '127.0.0.1 localhost\n%s node1\n' $NODE | tee /etc/hosts > hosts
    echo "nameserver $NODE" | tee /etc/resolv.conf > resolv.conf
    tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id
    ip link set lo up
    ip link add cni0 address 02:00:00:00:00:01 up type bridge
    ip address add $NODE/24 dev cni0
    for address in $INGRESS $REGISTRY $S3 $BACKEND; do ip address add "$address/32" dev lo; done
    ip route add 10.96.0.0/24 dev cni0
    sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
}

certificate() { # NAME OPTION...
    openssl req -quiet -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 30 -subj "/CN=$1" \
        -keyout "$1.key" -out "$1.crt" "${@:2}"
}

server_certificate() { # NAME CA ALTERNATIVE_NAMES
    certificate "$1" -CA "$2.crt" -CAkey "$2.key" -addext basicConstraints=CA:FALSE -addext "subjectAltName=$3"
}

create_credentials() {
    local token
    for name in cluster-ca public-ca; do certificate $name -addext keyUsage=critical,keyCertSign; done
    server_certificate api cluster-ca "IP:$NODE,IP:10.96.0.1,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local"
    server_certificate registry public-ca DNS:registry.example.org
    server_certificate backend public-ca DNS:backend.example.org
    cp public-ca.crt /etc/ssl/certs/ca-certificates.crt
    openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
    token=$(openssl rand -hex 16)
    echo "$token,admin,1,system:masters" > tokens.csv
    kubectl config set-cluster lab --server https://$NODE:6443 --certificate-authority cluster-ca.crt --embed-certs
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context lab --cluster lab --user admin
    kubectl config use-context lab
    install -D -m 600 kubeconfig home/.kube/config
}

start_servers() {
    daemon registry docker-registry serve node/registry.yaml
    mkdir s3
    daemon s3 weed server -dir s3 -ip 127.0.0.1 -ip.bind 127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB 256 \
        -volume.max 100 -volume.port 9340 -s3 -s3.ip.bind $S3 -s3.port 9000 -s3.port.iceberg 0 -s3.config node/s3.json
}

start_kubernetes() {
    daemon etcd etcd --data-dir etcd --unsafe-no-fsync --logger zap --log-level warn
    daemon containerd containerd --config node/containerd.toml
    daemon api kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $NODE --bind-address $NODE \
        --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --authorization-mode RBAC \
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
        --service-account-issuer https://$NODE:6443 --service-cluster-ip-range 10.96.0.0/24 \
        --kubelet-preferred-address-types InternalIP --admission-control-config-file node/admission.yaml
    build_pause_image
    await kubectl get --raw /readyz
    daemon controllers kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
        --service-account-private-key-file accounts.key --root-ca-file cluster-ca.crt --kube-api-qps 200 --kube-api-burst 400
    daemon scheduler kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
    daemon kubelet kubelet --config node/kubelet.yaml --kubeconfig kubeconfig --node-ip $NODE --housekeeping-interval 30s \
        --max-open-files "$(ulimit -Hn)"
    daemon proxy kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0 \
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --cluster-cidr 10.244.0.0/24
    daemon dns coredns -conf node/Corefile
    await curl --fail https://registry.example.org/v2/
    buildah push --quiet pause docker://registry.example.org/pause:1
}

build_pause_image() {
    local container
    container=$(buildah from scratch)
    buildah copy --quiet "$container" /usr/bin/busybox /busybox
    buildah config --entrypoint '["/busybox", "sleep", "inf"]' --user 65535 "$container"
    buildah commit --quiet --rm "$container" pause
}

start_addons() {
    daemon traefik traefik --configFile node/traefik.yaml
    daemon kubectl kubectl proxy --port 8001
    kubectl apply --filename node/classes.yaml --filename node/cert-manager.yaml
    await kubectl apply --filename node/letsencrypt.yaml
    daemon volumes python3 -Bu node/volumes.py
    daemon certificates python3 -Bu node/certificates.py
    for bucket in vault media; do
        await curl --fail --max-time 10 --request PUT --aws-sigv4 aws:amz:us-east-1:s3 --user owner:owner-secret http://$S3:9000/$bucket
    done
}

cd /var/lab
if [ $$ != 1 ] || [ -w /proc/sys/vm/swappiness ] || [ "$(ip route)" ]; then
    echo "the node is not isolated" >&2
    exit 1
fi
mkdir logs
mount_kernel_files
create_network
create_credentials
start_servers
start_kubernetes
start_addons
await kubectl wait --for=condition=Ready node/node1 clusterissuer/letsencrypt
await kubectl get serviceaccount default
touch ready
# As the first process, it reaps the orphans.
while :; do
    sleep 3600 &
    wait $!
done
