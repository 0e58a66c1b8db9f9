# shellcheck shell=bash disable=SC2154
# A node that starts as redis-server, and grows to three.
folder redis-server
follow docs/start/redis-server.md#start-as-redis-server
follow docs/start/redis-server.md#import-and-save-dumprdb
follow docs/reference/redis-settings.md#grow-to-three-nodes
redis-cli shutdown
wait_until grep -w stopped redis.log
stop_nodes 1 2
