#!/usr/bin/env bash
# Measures Moon on this machine, and writes the results with plots and a flame graph to one HTML page.
#
#   ./comprehensive_performance_test.sh [OPTION...]
#
#   -o, --output FILE   where to write the page; performance.html without it
#   -q, --quick         fewer and shorter rounds: 2 minutes instead of 8
#       --keep DIR      keeps the raw results, most of them JSON, in a new directory
#       --no-build      takes the programs in the target directory as they are
#   -h, --help          prints this text
#
# The steps are: processor, hooks, IoManager (fibers, sockets and calls), disk, a cluster of three nodes beside redis-server, and a
# profile of the nodes. The use of processors, memory and disk is recorded all the time. Stop other programs before.
#
# Release programs are built first, which takes some minutes the first time. The cluster needs curl. If redis-server, perf or strace is
# missing, the page says so in the place of its figures. TMPDIR says which disk is measured; it needs 3 GB.
set -euo pipefail
export LC_ALL=C # dd and bash print numbers with a point
usage() { sed -n '2,17s/^# \{0,1\}//p' "$0"; }
refuse() { echo "$0: $*; see --help" >&2; exit 2; }
absolute() { case $1 in /*) echo "$1" ;; *) echo "$PWD/$1" ;; esac; }

output=performance.html quick='' keep='' build=yes
while [ $# -gt 0 ]; do
    case $1 in
    -o | --output | --keep)
        [ -n "${2:-}" ] || refuse "$1 needs a value"
        if [ "$1" = --keep ]; then keep=$2; else output=$2; fi
        shift
        ;;
    -q | --quick) quick=yes ;;
    --no-build) build='' ;;
    -h | --help) usage; exit ;;
    *) refuse "there is no option $1" ;;
    esac
    shift
done
output=$(absolute "$output")
{ [ ! -d "$output" ] && [ -w "$(dirname "$output")" ]; } || refuse "$output cannot be written"
if [ -n "$keep" ]; then
    keep=$(absolute "$keep")
    mkdir "$keep" || refuse "$keep is no new directory"
fi

cd "$(dirname "$0")"
[ -z "$build" ] || cargo build --profile dist -p kvserver -p moon-bench
. bench/servers.sh
results=${keep:-$dir/results}
mkdir -p "$results"
# A busy machine takes longer: after `limit` seconds the rest is left out. The last `reserve` seconds of them belong to the profile.
rounds=3 seconds=2 limit=780 reserve=60
[ -z "$quick" ] || rounds=1 seconds=1 limit=150 reserve=30

# Writes a message for the page and for the terminal.
note() {
    echo "$*" >> "$results/$step/notes"
    printf '\n      %s' "$*"
}

has() { # tool what-is-missing-without-it
    command -v "$1" >/dev/null || { note "$1 is not installed: $2."; return 1; }
}

# Runs a program and keeps its output for the page. If it fails, the page says why beside what was measured, and the test goes on.
run=0
measure() { # name command...
    local file=$results/$step/$1.$((++run)) status=0 why left=$((last - SECONDS))
    shift
    if [ $left -le 0 ]; then
        [ -n "$late" ] || note "This machine is too slow or too busy for the rest of this step: it timed out."
        late=yes
        return
    fi
    printf .
    local words="${*//"$bin/"/}"
    echo "${words//"$dir/"/}" >> "$results/$step/commands"
    timeout --foreground $((left < 180 ? left : 180)) "$@" > "$file" 2> "$file.errors" || status=$?
    [ "$1" != dd ] || mv "$file.errors" "$file"
    [ $status -ne 0 ] || return 0
    why=$(grep -Po '"first_error": "\K[^"]*' "$file" || cat "$file" "$file.errors" 2>/dev/null | tail -n 1)
    [ $status -ne 124 ] || why="it took too long"
    note "Failed: ${words//"$dir/"/}: $why"
}

processor() {
    for _ in $(seq $((rounds * 2 - 1))); do
        measure threads "$bin/simple_stress_test" --json
        measure fibers "$bin/simple_stress_test" --fibers --json
    done
}

hooks() {
    if [ -n "$quick" ]; then
        measure calls "$bin/hook_tax" --rounds 3 --operations 20000 --no-strace --json
    else
        has strace "system calls are not counted" || true
        measure calls "$bin/hook_tax" --rounds 3 --operations 50000 --json
    fi
}

iomanager() {
    measure fibers "$bin/fiber_bench" yield spawn ping-pong memory sleep echo --only moon,moon-std --rounds $rounds --json
    measure calls "$bin/rpc_bench" loads pool --only moon --rounds $rounds --millis 500 --json
}

disk() {
    local file=$dir/disk
    for _ in $(seq $rounds); do
        measure write dd if=/dev/zero of="$file" bs=1M count=$((seconds * 256)) conv=fdatasync
        measure read dd if="$file" of=/dev/null bs=1M iflag=direct
        measure sync dd if=/dev/zero of="$file" bs=4k count=$((seconds * 500)) oflag=dsync
    done
    rm -f "$file"
}

port=25920
cluster() {
    local servers clients operation server bytes keys node
    has curl "the cluster cannot be measured" || return 0
    if ! start_kvserver kvserver $port 3 max_value_bytes=12MiB request_timeout_ms=60000 2> "$dir/errors"; then
        note "The nodes did not start: $(tail -n 1 "$dir/errors")"
        return
    fi
    nodes=$address
    servers=("kvserver $address")
    if has redis-server "there is nothing to compare with" && start_redis $((port + 30)) 2> "$dir/errors"; then
        servers+=("redis $address")
    fi
    for clients in 1 10 100 1000 10000; do
        for operation in put get; do
            nodes=$(leader $port || echo "$nodes")
            servers[0]="kvserver $nodes"
            for _ in $(seq $rounds); do
                for server in "${servers[@]}"; do
                    measure "${server% *}" "$bin/kv_bench" --address "${server#* }" --operation $operation --clients $clients \
                        --seconds $seconds --warmup 0.5 --json
                done
            done
        done
    done
    for bytes in 100 1024 10240 102400 1048576 10485760; do
        keys=$(((32 << 20) / bytes))
        for operation in put get; do
            nodes=$(leader $port || echo "$nodes")
            for _ in $(seq $rounds); do
                measure values "$bin/kv_bench" --address "$nodes" --operation $operation --clients 8 --value-bytes $bytes \
                    --keys $((keys < 1000 ? keys : 1000)) --seconds $seconds --warmup 0.5 --json
            done
        done
    done
    measure verified "$bin/fiber_stress_test" "$dir/kvserver.conf" 4 100 $((seconds * rounds * 200)) mixed --verify --json
    for node in 0 1 2; do measure node curl -sf "http://127.0.0.1:$((port + 20 + node))/status"; done
}

profile() {
    local operation node pids='' load=()
    has perf "there is no flame graph (Debian: linux-perf)" || return 0
    [ -n "${nodes:-}" ] || { note "Without a cluster there is nothing to profile."; return; }
    for node in 0 1 2; do
        pids+=,$(curl -s "http://127.0.0.1:$((port + 20 + node))/status" | grep -o '"pid":[0-9]*' | cut -d: -f2)
    done
    for operation in put get; do
        "$bin/kv_bench" --address "$nodes" --operation $operation --seconds $((seconds * 5 + 1)) > "$dir/$operation" 2>&1 &
        load+=($!)
    done
    sleep 1
    measure record perf record -e cpu-clock -F 499 --call-graph dwarf -p "${pids#,}" -o "$dir/perf.data" -- sleep $((seconds * 5))
    wait "${load[@]}" || true
    [ ! -s "$dir/perf.data" ] || measure stacks perf script --no-inline -F comm,ip,sym,dso -i "$dir/perf.data"
}

# Writes the state of the machine once a second; bench/src/page/resources.rs has the meaning of the numbers.
sample() {
    local user nice system idle wait irq soft memory pages sockets
    while sleep 1; do
        read -r _ user nice system idle wait irq soft _ < /proc/stat
        mapfile -t memory < /proc/meminfo
        mapfile -t pages < /proc/vmstat
        mapfile -t sockets < /proc/net/sockstat
        printf '%s %d %d' "$EPOCHREALTIME" $((user + nice + system + irq + soft)) $((idle + wait))
        [[ ${memory[*]} =~ MemTotal:\ +([0-9]+).*MemAvailable:\ +([0-9]+) ]] && printf ' %s' "${BASH_REMATCH[@]:1}"
        [[ ${pages[*]} =~ pgpgout\ ([0-9]+) ]] && printf ' %s' "${BASH_REMATCH[1]}"
        [[ ${sockets[*]} =~ TCP:\ inuse\ ([0-9]+) ]] && printf ' %s\n' "${BASH_REMATCH[1]}"
    done
}

{
    echo "date=$(date '+%Y-%m-%d %H:%M %Z')"
    echo "kind=$([ -n "$quick" ] && echo "quick: 1 round" || echo "$rounds rounds") of $seconds s for each load"
    echo "version=$("$bin/kvserver" --version)$(git log -1 --format=', commit %h of %cs' 2>/dev/null || true)"
    echo "system=$(. /etc/os-release 2>/dev/null && echo "${PRETTY_NAME:-}"), $(uname -m)"
    echo "memory=$(awk '/^MemTotal/ { printf "%.1f GB", $2 * 1024 / 1e9 }' /proc/meminfo)"
    echo "disk=$(df --output=source,fstype,avail -h "$dir" | awk 'NR > 1 { print $1 ", " $2 ", " $3 " free" }')"
} > "$results/about"
sample > "$results/samples" &
children+=($!)
steps=(processor hooks iomanager disk cluster profile)
echo "${#steps[@]} steps, about $([ -n "$quick" ] && echo 2 || echo 8) minutes"
SECONDS=0
for number in "${!steps[@]}"; do
    step=${steps[number]} started=$EPOCHREALTIME
    [ "$step" != profile ] || reserve=0
    late='' last=$((limit - reserve))
    mkdir "$results/$step"
    printf '[%d/%d] %s ' $((number + 1)) ${#steps[@]} "$step"
    "$step"
    echo "$step $started $EPOCHREALTIME" >> "$results/steps"
    printf ' %d s, %d left\n' $((${EPOCHREALTIME%.*} - ${started%.*})) $((${#steps[@]} - number - 1))
done
"$bin/performance_page" "$results" "$output"
echo "measured in $((SECONDS / 60)) min $((SECONDS % 60)) s: $output"
