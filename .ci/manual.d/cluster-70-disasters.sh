# shellcheck shell=bash disable=SC2154,SC2034
# Somebody flushes the cluster twice, and then two disks are lost. `.ci/steps/disasters` has the other cases of one cluster.
# shellcheck disable=SC2086
moon() { redis-cli $REDIS "$@"; }
has_users() { [ "$(moon mget user:1 user:3 other | paste -sd ' ')" = 'new Edsger value' ]; }
# Sets `real` to the time of the flush, which stands for that of the page.
flush() {
    sleep 0.1 # The flush gets a millisecond of its own.
    says OK moon flushall
    says OK moon mset user:1 new user:2 new
    flushes=$((flushes + 1))
    wait_until has_archived_the_flush
    read -r _ _ flushed _ _ before _ < <(archived_flushes | tail -n 1)
    real=([2026-12-29T14:30:07.411Z]=$before [2026-12-29T14:30:07.412Z]=$flushed)
}
node_2_has_caught_up() { curl -s --cacert "$CA" https://192.0.2.12:21940/status | grep -E "\"keys\": ?$(moon dbsize),"; }
archived_flushes() { kvctl archive list "$ARCHIVE" 2>&1 | grep 'FLUSHALL.*--at'; }
has_archived_the_flush() { [ "$(archived_flushes | wc -l)" = "$flushes" ]; }

if [ -z "${ARCHIVE:-}" ]; then
    follow docs/operate/archive.md#set-up
fi
wait_until says range kvctl archive list "$ARCHIVE"

begin 'a deletion'
flushes=$(archived_flushes | wc -l || true)
says OK moon mset user:1 Ada user:2 Grace user:3 Edsger other value
flush
follow docs/operate/disasters.md#with-an-archive
has_users
flush
wait_until node_2_has_caught_up
follow docs/operate/disasters.md#without-an-archive
has_users
real=()

begin 'two lost disks'
wait_ready 192.0.2.12
wait_until node_2_has_caught_up
for host in 192.0.2.10 192.0.2.11; do ssh $host 'systemctl stop kvserver && rm -r /var/lib/kvserver/node-*'; done
follow docs/operate/disasters.md#1-choose-the-survivor
follow docs/operate/disasters.md#2-recover-it
follow docs/operate/disasters.md#3-add-the-other-nodes
has_users
