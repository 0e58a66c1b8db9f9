# shellcheck shell=bash disable=SC2154
# A queue works on Redis, moves to Moon and back, and then checks its jobs. Afterwards the same Redis is imported in the other ways.
old_redis() { redis-cli -h 192.0.2.1 "$@"; }
# shellcheck disable=SC2086
moon() { redis-cli $REDIS "$@"; }

follow docs/start/migrating.md#prepare
old_redis acl setuser migrated on '>PASSWORD' '~*' +get >/dev/null

mkfifo input
python3 "$root/tests/migration/jobs.py" redis://192.0.2.1:6379 rediss://192.0.2.10:21930 "$CA" <input >jobs.log 2>&1 &
queue=$!
exec 4>input
wait_until says 1 old_redis exists queue:done
follow docs/start/migrating.md#follow-redis
follow docs/start/migrating.md#take-over
REDISCLI_AUTH=PASSWORD says hello moon --user migrated get greeting
done_jobs=$(moon llen queue:done)
has_more_jobs() { (($(moon llen queue:done) > done_jobs + 10)); }
wait_until has_more_jobs
follow docs/start/migrating.md#go-back-to-redis
exec 4>&-
wait $queue
cat jobs.log
follow docs/start/migrating.md#take-over
kvctl -f "$CONF" import --finish
follow docs/start/migrating.md#go-back-to-redis
kvctl -f "$CONF" import --detach

says OK moon flushall
follow docs/start/migrating.md#import-a-file
says hello moon get greeting
[ "$(moon llen queue:done)" = "$(old_redis llen queue:done)" ]
says 1 moon del greeting
follow docs/reference/import-export.md#import-from-a-running-server
says hello moon get greeting
follow docs/reference/import-export.md#export-to-redis

old_redis shutdown nosave
rm dump.rdb old-redis.conf
moon del queue:waiting queue:done >/dev/null
says 1 moon acl deluser migrated
