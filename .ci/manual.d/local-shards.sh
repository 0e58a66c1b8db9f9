# shellcheck shell=bash disable=SC2154
# Three shards on one machine.
begin docs/operate/shards.md
kvserver cluster -n 3 --shards 3 >cluster.log 2>&1 &
cluster=$!
wait_until grep Ctrl-C cluster.log
says moon-2 kvctl -f data/cluster.conf shard list
stop $cluster
