# The servers of comprehensive_performance_test.sh, which sources this file in the root of the repository.
# `bin` has the programs. `dir` is a temporary directory, and `children` are the running servers: both end with the script.
bin=${CARGO_TARGET_DIR:-$PWD/target}/dist
dir=$(mktemp -d)
children=()

stop_servers() {
    local child
    for child in "${children[@]}"; do kill "$child" 2>/dev/null || true; done
    for child in "${children[@]}"; do wait "$child" 2>/dev/null || true; done
    children=()
}

cleanup() {
    stop_servers
    rm -rf "$dir"
}
trap cleanup EXIT

# Repeats a command until it succeeds, for 30 seconds.
wait_for() { # server command...
    local server=$1
    shift
    for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done
    echo "$server does not answer; its last lines:" >&2
    tail -n 5 "$dir/$server"*.log >&2
    return 1
}

# Prints where the leader of a cluster listens for Redis clients. It may change on a busy machine.
leader() { # first-port
    local id
    id=$(curl -s --max-time 1 "http://127.0.0.1:$(($1 + 20))/status" | grep -o '"leader_id":[0-9][0-9]*') || return
    echo "127.0.0.1:$(($1 + 10 + ${id#*:}))"
}

# Starts the nodes of a cluster and sets `address` to that of the leader. Node N listens for its peers on the first port + N, for Redis
# clients 10 higher, and for HTTP 20 higher.
start_kvserver() { # name first-port nodes line...
    local name=$1 port=$2 nodes=$3 node
    shift 3
    for ((node = 0; node < nodes; node++)); do
        printf 'node%dip=127.0.0.1\nnode%dport=%d\nnode%dresp=%d\nnode%dhttp=%d\n' \
            $node $node $((port + node)) $node $((port + 10 + node)) $node $((port + 20 + node))
    done > "$dir/$name.conf"
    printf '%s\n' "$@" >> "$dir/$name.conf"
    "$bin/kvserver" cluster -n "$nodes" -f "$dir/$name.conf" --data "$dir/$name" > "$dir/$name.log" 2>&1 &
    children+=($!)
    wait_for "$name" leader "$port" || return
    address=$(leader "$port")
}

# Starts a redis-server that syncs every write, and sets `address`.
start_redis() { # port
    mkdir -p "$dir/redis"
    redis-server --port "$1" --appendonly yes --appendfsync always --save '' --dir "$dir/redis" > "$dir/redis.log" 2>&1 &
    children+=($!)
    address=127.0.0.1:$1
    wait_for redis bash -c "exec 3<>/dev/tcp/127.0.0.1/$1"
}
