# shellcheck shell=bash disable=SC2154,SC2016
# A queue works on Redis, moves to Moon and back, and then checks its jobs.
# shellcheck disable=SC2034
old_retries=300
redis-server --port 6379 --save '' --repl-diskless-sync-delay 0 >redis.log &
wait_until says OK redis-cli set greeting hello ex 3600
redis-cli rpush jobs a b >/dev/null
folder migration
kvserver reference >kv.conf
type_in 'kvserver --id 0 -f kv.conf --data data' ''
mkfifo input
python3 "$root/tests/migration/jobs.py" 127.0.0.1 6379 21930 <input >jobs.log 2>&1 &
queue=$!
exec 4>input
follow docs/migrating.md#follow-redis
follow docs/migrating.md#take-over
done_jobs=$(redis-cli -p 21930 llen queue:done)
wait_until eval '(($(redis-cli -p 21930 llen queue:done) > done_jobs + 10))'
follow docs/migrating.md#keep-a-way-back
exec 4>&-
wait $queue
cat jobs.log
kvctl -f kv.conf import --detach
stop_nodes 0
