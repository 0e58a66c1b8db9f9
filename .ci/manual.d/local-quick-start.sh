# shellcheck shell=bash disable=SC2154,SC2034
# The quick start, whose example has node 0 as the leader.
follow docs/start/quick-start.md#start-a-cluster
kvctl -f conf/test.conf transfer 0 >/dev/null
real=([2889]=$(awk '$1 == 0 { print $NF }' nodecluster.log))
follow docs/start/quick-start.md#write-and-read
follow docs/start/quick-start.md#kill-the-leader
follow docs/start/quick-start.md#restart-the-node
stop_nodes 0 cluster

begin docs/start/installing.md
kvserver completions bash >/dev/null
kvctl completions fish >/dev/null

begin docs/reference/access-control.md
kvserver reference -n 3 >kv.conf
says cluster_secret= cat kv.conf
