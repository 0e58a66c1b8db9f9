# shellcheck shell=bash disable=SC2154
# The pages of the libraries and of the internals.
readme_cluster
begin docs/libraries/kvstoragebaseraft.md
cp conf/test.conf test.conf
kvctl -f test.conf put x 1
says 1 kvctl -f test.conf get x
follow docs/libraries/kvstoragebaseraft.md#large-values

begin docs/internals/benchmarks.md
kv_bench --address 127.0.0.1:21930 --operation put --seconds 1 >/dev/null
kv_bench --rate 100 --address 127.0.0.1:21930 --operation get --seconds 1 >/dev/null
fiber_stress_test conf/test.conf 2 10 100 mixed --verify >/dev/null

stop_nodes cluster

begin docs/libraries/fibers.md
cargo run -p fiber-runtime --example echo -- --seconds 1 >/dev/null
cargo run -p fiber-runtime --example diagnostics -- --seconds 1 >/dev/null 2>&1
cargo run --release -p fiber-runtime --example million -- 10000 >/dev/null

begin docs/libraries/simulation.md
says 'seed 14: the balance is 11' cargo run -p fiber-runtime --example bad_network
says 'every deposit counts once' cargo run -p fiber-runtime --example bad_network -- --fixed 1

begin docs/libraries/raft.md
counters=()
for number in 0 1 2; do
    cargo run -p raft-core --example counter -- $number >"counter$number.log" 2>&1 &
    counters+=($!)
done
ask() { timeout 5 curl -s telnet://127.0.0.1:"$port" <<<"$1"; }
# Any process answers once there is a leader.
finds_leader() { for port in 21950 21951 21952; do [ "$(ask get)" = 0 ] && return; done; return 1; }
wait_until finds_leader
[ "$(ask 'add 5')" = 5 ]
says 'sum 5' ask status
shown 'example counter' counter0.log
for counter in "${counters[@]}"; do stop "$counter"; done

begin docs/libraries/rpc.md
cargo run -p fiber-rpc --example echo_rpc >/dev/null
cargo run -p fiber-rpc --example file_transfer >/dev/null
cargo run -p fiber-rpc --example chat >/dev/null
follow docs/libraries/rpc.md#pools-and-health
