# shellcheck shell=bash disable=SC2154,SC2029
# The cluster grows to three shards, and shrinks to two. Then shard 1 loses its majority, shard 0 loses everything, both get new
# addresses, and shard 1 is lost. No key of the backup is lost.
# shellcheck disable=SC2086
moon() { redis-cli $REDIS "$@"; }
has_all_keys() { [ "$(printf 'exists key%s\n' {1..100} | moon --raw | grep -cx 1)" = 100 ]; }
on() { # command, last number of an address...
    local machine
    for machine in "${@:2}"; do ssh "192.0.2.$machine" "$1" || return; done
}

begin docs/operate/shards.md
printf 'set key%s value\n' {1..100} | moon --raw >/dev/null
follow docs/operate/shards.md#enable-sharding
if [ -n "${ARCHIVE:-}" ]; then # The page says to give the new machines access.
    drop_ins=/etc/systemd/system/kvserver.service.d
    on "mkdir -p $drop_ins && echo '$(ssh 192.0.2.10 cat $drop_ins/archive.conf)' >$drop_ins/archive.conf" {20..22} {30..32}
fi
follow docs/operate/shards.md#add-a-shard
follow docs/operate/shards.md#move-slots
has_all_keys
follow docs/operate/shards.md#remove-a-shard
has_all_keys
on 'systemctl stop kvserver' 30 31 32

begin 'shard 1 loses its majority'
kvctl -f "$CONF" shard move 0-5461 --to 0 >/dev/null
kvctl -f "$CONF" shard move 5462-16383 --to 1 >/dev/null
kvctl -f "$CONF" backup shards.backup >/dev/null
on 'systemctl stop kvserver' 22
kvctl -f "$CONF" shard move 0-1000 --to 1 >/dev/null
on 'systemctl stop kvserver' 20 21
on "runuser -u kvserver -- kvserver recover -f $CONF --data /var/lib/kvserver --id 2 --force && systemctl start kvserver" 22 >/dev/null
wait_until says 'has lost the keys' kvctl -f shard1.conf status # The page says to wait.
if kvctl -f "$CONF" status >/dev/null 2>&1; then fail 'status passes with a breach'; fi
says 'no shard serves slots 0-1000' kvctl -f "$CONF" restore shards.backup --slots 0-1000
follow docs/operate/disasters.md#a-shard-is-recovered
has_all_keys
says 'has keys in these slots' kvctl -f "$CONF" restore shards.backup --slots 0-1000
says 'is not lost' kvctl -f "$CONF" shard remove 1 --force

begin 'shard 0 loses its disks'
on 'systemctl stop kvserver && rm -r /var/lib/kvserver/node-*' 10 11 12
follow docs/operate/disasters.md#start-an-empty-cluster
says OK moon acl setuser stranger
says 'users of the new shard are replaced' kvctl -f shard1.conf shard replace 0 192.0.2.10:21920 --dry-run
follow docs/operate/disasters.md#replace-the-shard
says 'nothing was changed' kvctl -f shard1.conf shard replace 0 192.0.2.10:21920
has_all_keys

begin 'both shards get new peer ports'
on 'systemctl stop kvserver' 10 11 12 22
sed -i 's/port=21920/port=22920/' "$CONF"
on "sed -i s/port=21920/port=22920/ $CONF && systemctl start kvserver" 10 11 12 22
follow docs/reference/recovery-reference.md#a-shard-has-new-addresses
wait_until has_all_keys

begin 'shard 1 is lost'
on 'systemctl stop kvserver' 22
follow docs/operate/disasters.md#a-shard-is-lost
says '{"shard":1,"slots":"0-1000,5462-16383"}' kvctl -f "$CONF" shard list --json
has_all_keys
says 'nothing was changed' kvctl -f "$CONF" shard remove 1 --force
says 'lacks slots 16000' kvctl -f "$CONF" restore rest.backup --slots 16000 --force
