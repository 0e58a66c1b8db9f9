# shellcheck shell=bash disable=SC2154,SC2034,SC2086
# Somebody flushes the cluster. The real time of the flush stands for that of the page.
follow docs/operate/archive.md#set-up
redis-cli $REDIS mset user:1 Ada user:2 Grace user:3 Edsger other value >/dev/null
sleep 0.1 # The flush gets a millisecond of its own.
redis-cli $REDIS flushall >/dev/null
redis-cli $REDIS mset user:1 new user:2 new >/dev/null
wait_until says 'the state before it' kvctl archive list "$ARCHIVE"
read -r _ _ _ _ _ before _ < <(grep FLUSHALL "$printed")
real=([2026-12-29T14:30:07.411Z]=$before)
has_users() { [ "$(redis-cli ${REDIS/192.0.2.10/$1} mget user:1 user:3 other | grep . | paste -sd ' ')" = "$2" ]; }

follow docs/operate/archive.md#list
follow docs/operate/backups.md#start-an-empty-cluster
follow docs/operate/archive.md#restore
has_users 192.0.2.13 'Ada Edsger value'
follow docs/operate/backups.md#end-the-rehearsal
follow docs/operate/archive.md#bring-back-some-keys
has_users 192.0.2.10 'new Edsger'
kvctl archive accept "$ARCHIVE" >"$printed"
grep -q 'lost bases: 0' "$printed"
follow docs/operate/archive.md#verify
grep -q 'problems: 0' "$printed"
follow docs/operate/archive.md#order-a-base-or-make-room
if kvctl -f "$CONF" archive prune --timeline ID 2>/dev/null; then fail 'an unknown timeline is pruned'; fi
if kvctl -f "$CONF" archive prune --resolve ID 2>/dev/null; then fail 'an unknown timeline is resolved'; fi
kvctl -f "$CONF" restore "$ARCHIVE" --at "$before" --match '*' --keep-existing >/dev/null 2>&1
real=()

blocks docs/reference/s3.md#credentials ini >/etc/kvserver/aws-credentials
follow docs/reference/s3.md#credentials
ssh 192.0.2.12 runuser -u kvserver -- test -r /etc/kvserver/aws-credentials
