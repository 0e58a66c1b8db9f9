#!/usr/bin/env bash
# A real Kubernetes control plane on 127.0.0.1, for tests. It has no kubelet: pods are objects only, until a node agent runs them.
#
#   control-plane.sh start DIR [PORT]   etcd, kube-apiserver, kube-controller-manager, kube-scheduler; prints the path of the kubeconfig
#   control-plane.sh stop DIR           ends the processes that `start` has noted in DIR; the data stays, and `start` continues with it
#   control-plane.sh check [PORT]       starts one in a temporary directory, tries it, stops it, and prints a verdict
#
# With $API_ADDRESS the API server listens there instead, and pods reach it through the service `kubernetes`.
# It listens on PORT (API), PORT+1 and PORT+2 (etcd); the default is 14400. The programs, kubectl and openssl come from PATH.
# Debian's etcd-server and conda-forge's kubernetes-server and kubernetes-client have them.
set -euo pipefail
address=${API_ADDRESS:-127.0.0.1}

fail() { printf 'control-plane: %s\n' "$*" >&2; exit 1; }

# Whether the process noted for NAME still runs, and is the one that was started for this directory.
runs() {
    local pid
    pid=$(cat "$dir/$1.pid" 2>/dev/null) && grep -qaF -- "$dir/" "/proc/$pid/cmdline" 2>/dev/null
}

launch() {
    local name=$1
    setsid "$@" </dev/null >>"$dir/$name.log" 2>&1 &
    echo $! >"$dir/$name.pid"
}

# await NAME COMMAND...: repeats the command until it succeeds, while NAME runs, for at most two minutes.
await() {
    local name=$1 end=$((SECONDS + 120))
    shift
    until "$@" >/dev/null 2>&1; do
        sleep 0.3
        if ! runs "$name" || ((SECONDS > end)); then
            tail -n 5 "$dir/$name.log" >&2
            stop
            fail "$name did not become ready"
        fi
    done
}

k() { kubectl --kubeconfig "$dir/kubeconfig" --cache-dir "$dir/cache" --request-timeout 10s "$@"; }

# certificate NAME SUBJECT EXTENSIONS
certificate() {
    openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$dir/$1.key" -subj "$2" 2>/dev/null |
        openssl x509 -req -CA "$dir/ca.crt" -CAkey "$dir/ca.key" -set_serial "$RANDOM$RANDOM" -days 30 \
            -extfile <(printf '%b\n' "$3") -out "$dir/$1.crt" 2>/dev/null
}

credentials() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$dir/ca.key" -out "$dir/ca.crt" \
        -subj /CN=test-authority -days 30 2>/dev/null
    certificate server /CN=kube-apiserver "subjectAltName=IP:$address,IP:10.96.0.1,DNS:localhost\nextendedKeyUsage=serverAuth"
    certificate admin /O=system:masters/CN=admin extendedKeyUsage=clientAuth
    certificate proxy /CN=front-proxy extendedKeyUsage=clientAuth
    openssl genrsa -out "$dir/accounts.key" 2048 2>/dev/null
}

start() {
    local port=${1:-14400} program
    for program in etcd kube-apiserver kube-controller-manager kube-scheduler kubectl openssl; do
        command -v "$program" >/dev/null || fail "$program is not in PATH"
    done
    ! runs etcd || fail "a control plane runs in $dir already"
    umask 077
    [ -s "$dir/accounts.key" ] || credentials
    cat >"$dir/kubeconfig" <<CONFIG
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin}}]
clusters: [{name: test, cluster: {server: "https://$address:$port", certificate-authority: "$dir/ca.crt"}}]
users: [{name: admin, user: {client-certificate: "$dir/admin.crt", client-key: "$dir/admin.key"}}]
CONFIG
    local clients=http://127.0.0.1:$((port + 1)) peers=http://127.0.0.1:$((port + 2))
    launch etcd --name test --data-dir "$dir/etcd" --logger zap --unsafe-no-fsync --listen-client-urls "$clients" --advertise-client-urls "$clients" \
        --listen-peer-urls "$peers" --initial-advertise-peer-urls "$peers" --initial-cluster "test=$peers"
    # A loopback address may be advertised only without the reconciler of endpoints.
    local reconciler=lease
    [[ $address != 127.* ]] || reconciler=none
    # The flags for request headers let the API server pass requests on to a server of metrics, which an HPA needs.
    launch kube-apiserver --etcd-servers "$clients" --bind-address "$address" --secure-port "$port" \
        --advertise-address "$address" --endpoint-reconciler-type "$reconciler" --service-cluster-ip-range 10.96.0.0/24 \
        --tls-cert-file "$dir/server.crt" --tls-private-key-file "$dir/server.key" --client-ca-file "$dir/ca.crt" \
        --authorization-mode Node,RBAC --enable-admission-plugins OwnerReferencesPermissionEnforcement \
        --service-account-issuer "https://127.0.0.1:$port" --service-account-key-file "$dir/accounts.key" \
        --service-account-signing-key-file "$dir/accounts.key" \
        --requestheader-client-ca-file "$dir/ca.crt" --requestheader-allowed-names front-proxy \
        --requestheader-username-headers X-Remote-User --requestheader-group-headers X-Remote-Group \
        --proxy-client-cert-file "$dir/proxy.crt" --proxy-client-key-file "$dir/proxy.key" \
        --kubelet-client-certificate "$dir/admin.crt" --kubelet-client-key "$dir/admin.key" --kubelet-preferred-address-types InternalIP
    await kube-apiserver k get --raw /readyz
    # The two periods of the HPA are 15 s and 5 min by default.
    launch kube-controller-manager --kubeconfig "$dir/kubeconfig" --secure-port 0 --leader-elect=false \
        --service-account-private-key-file "$dir/accounts.key" --root-ca-file "$dir/ca.crt" --flex-volume-plugin-dir "$dir/flex" \
        --horizontal-pod-autoscaler-sync-period 2s --horizontal-pod-autoscaler-downscale-stabilization 10s
    launch kube-scheduler --kubeconfig "$dir/kubeconfig" --secure-port 0 --leader-elect=false
    # Pods are refused until the controller manager has made this account.
    await kube-controller-manager k get serviceaccount default
    await kube-scheduler runs kube-scheduler
    echo "$dir/kubeconfig"
}

# The API server ends slowly without etcd, so etcd goes last.
stop() {
    local name tries
    for name in kube-scheduler kube-controller-manager kube-apiserver etcd; do
        if runs "$name"; then
            kill "$(cat "$dir/$name.pid")"
            for ((tries = 0; tries < 50; tries++)); do
                runs "$name" || break
                sleep 0.1
            done
            ! runs "$name" || kill -KILL "$(cat "$dir/$name.pid")"
        fi
        rm -f "$dir/$name.pid"
    done
}

case ${1:-} in
start | stop)
    [ -n "${2:-}" ] || fail "$1 needs a directory"
    mkdir -p "$2"
    dir=$(cd "$2" && pwd)
    "$1" "${3:-}"
    ;;
check | '')
    dir=$(mktemp -d)
    trap 'stop; rm -rf "$dir"' EXIT
    start "${2:-}" >/dev/null
    echo "ready after $SECONDS s"
    k create deployment probe --image none --replicas 2 >/dev/null
    # The controller manager makes the pods, and the scheduler notes that no node takes them.
    refused() { [ "$(k get pods -o 'jsonpath={.items[*].status.conditions[*].reason}')" = 'Unschedulable Unschedulable' ]; }
    await kube-scheduler refused
    echo 'PASS: API server, controller manager and scheduler work'
    ;;
*) fail 'usage: control-plane.sh start DIR [PORT] | stop DIR | check [PORT]' ;;
esac
