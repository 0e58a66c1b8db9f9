# shellcheck shell=bash disable=SC2154
# Restarts and reloads.
follow docs/operate/operating.md#run-a-node
follow docs/operate/operating.md#rolling-restart
says 1000 redis-cli -h 192.0.2.12 -p 21930 --tls --cacert "$CA" config get slowlog-max-len
follow docs/operate/operating.md#reload
