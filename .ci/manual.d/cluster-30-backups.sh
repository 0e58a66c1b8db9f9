# shellcheck shell=bash disable=SC2154,SC2086
# Backups, and a restore on the spare machine.
follow docs/operate/backups.md#back-up
follow docs/operate/backups.md#start-an-empty-cluster
follow docs/operate/backups.md#load-the-backup
kvctl -f new.conf restore monday.backup --users --force >/dev/null
begin docs/reference/backup-reference.md#backups
redis-server --port 6380 --save '' --requirepass "$REDISCLI_AUTH" >/dev/null &
wait_until redis-cli -p 6380 ping
redis-cli -p 6380 --pipe <monday.backup >"$printed"
says hello redis-cli -p 6380 get greeting
redis-cli -p 6380 shutdown
follow docs/operate/backups.md#end-the-rehearsal

follow docs/operate/backups.md#scheduled-backups
has_backup() { for host in $NODES; do ssh $host 'ls /var/lib/kvserver/backups/*.backup' && return; done; }
wait_until has_backup
follow docs/operate/backups.md#back-up-a-stopped-node
