# shellcheck shell=bash disable=SC2154,SC2004
# Resharding, and disasters with shards.
# shellcheck disable=SC2034
old_retries=300
for machine in 10 11 12 13; do ip address add "192.0.2.$machine/32" dev lo; done
begin docs/shards.md
folder shards
kvserver cluster -n 3 --shards 3 >cluster.log 2>&1 &
cluster=$!
wait_until grep Ctrl-C cluster.log
kvctl -f data/cluster.conf shard enable --dry-run >/dev/null
kvctl -f data/cluster.conf shard enable >/dev/null
follow docs/shards.md#add-and-remove-shards
kvctl -f data/cluster.conf shard move 0-100,200 --to 2 >/dev/null
kvctl -f data/cluster.conf shard remove 2 >/dev/null
{ printf '%s\n' cluster=extra node0ip=127.0.0.1 node0port=22920 node0resp=22930; sed -n '/^cluster_secret=/p' data/cluster.conf; } >kv.conf
type_in 'kvserver --id 0 -f kv.conf --data extra' ''
wait_until kvctl -f data/cluster.conf shard add 127.0.0.1:22920
kvctl -f data/cluster.conf shard rebalance >/dev/null
kvctl -f data/cluster.conf shard rebalance --by-size >/dev/null
says extra kvctl -f data/cluster.conf shard list
stop_nodes 0
stop $cluster

# Shard 1 loses its majority, shards 2 and 0 lose everything, and the rest gets new addresses. No key of the backup is lost.
begin docs/disasters.md#shards
folder disasters
start_in_shards() { # SHARD.ID...
    local node
    for node in "$@"; do
        kvserver --id "${node#*.}" -f "shard${node%.*}.conf" --data "data${node%.*}" >"node$node.log" 2>&1 &
        nodes["$node"]=$!
    done
}
has_all_keys() { [ "$(redis-cli -h 192.0.2.10 -p 21930 exists key{1..100})" = 100 ]; }
for shard in 0 1 2; do printf '%s\n' "cluster=moon-$shard" rpc_plaintext=anywhere >"shard$shard.conf"; done
for node in 0.0 1.0 1.1 1.2 2.0; do
    id=${node#*.}
    printf '%s\n' "node${id}ip=192.0.2.1${node%.*}" "node${id}port=2192$id" "node${id}resp=2193$id" >>"shard${node%.*}.conf"
done
start_in_shards 0.0 1.0 1.1 1.2 2.0
for change in enable 'add 192.0.2.11:21920' 'add 192.0.2.12:21920' 'move 6000-10999 --to 1' 'move 11000-16383 --to 2'; do
    wait_until eval "kvctl -f shard0.conf shard $change"
done
printf 'set key%s value\n' {1..100} | redis-cli -h 192.0.2.10 -p 21930 >/dev/null
kvctl -f shard0.conf backup monday.backup >/dev/null
stop_nodes 1.2
kvctl -f shard0.conf shard move 0-1000 --to 1 >/dev/null
stop_nodes 1.0 1.1
kvserver recover --id 2 -f shard1.conf --data data1 --force >/dev/null
start_in_shards 1.2
wait_until says 'has lost the keys' kvctl -f shard1.conf status
if kvctl -f shard0.conf status >/dev/null 2>&1; then fail 'status passes with a breach'; fi
says 'no shard serves slots 0-1000' kvctl -f shard0.conf restore monday.backup --slots 0-1000
follow docs/disasters.md#a-shard-is-recovered
has_all_keys
says 'has keys in these slots' kvctl -f shard0.conf restore monday.backup --slots 0-1000
says 'is not lost' kvctl -f shard0.conf shard remove 2 --force
stop_nodes 2.0
follow docs/disasters.md#a-shard-is-lost
says '{"shard":2,"slots":"11000-16383"}' kvctl -f shard0.conf shard list --json
has_all_keys
says 'nothing was changed' kvctl -f shard0.conf shard remove 2 --force
says 'lacks slots 16000' kvctl -f shard0.conf restore rest.backup --slots 16000 --force
kvctl -f shard0.conf shard move 11000-16383 --to 0 >/dev/null
stop_nodes 0.0
rm -r data0
start_in_shards 0.0
wait_until says OK redis-cli -h 192.0.2.10 -p 21930 acl setuser stranger
says 'users of the new shard are replaced' kvctl -f shard1.conf shard replace 0 192.0.2.10:21920 --dry-run
follow docs/disasters.md#shard-0-is-lost
says 'nothing was changed' kvctl -f shard1.conf shard replace 0 192.0.2.10:21920
has_all_keys
stop_nodes 0.0 1.2
sed -i 's/port=21/port=22/' shard0.conf shard1.conf
start_in_shards 0.0 1.2
follow docs/disasters.md#a-shard-has-new-addresses
wait_until has_all_keys
stop_nodes 0.0 1.2
