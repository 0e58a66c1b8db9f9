# shellcheck shell=bash disable=SC2154,SC2086
# A witness beside TLS, backups and the archive of the earlier pages.
follow docs/operate/witness.md#make-a-node-a-witness
wait_until says '"witnesses":[2]' kvctl -f "$CONF" health --json
says OK redis-cli $REDIS set beside-witness yes
kvctl -f "$CONF" backup witness.backup >/dev/null
grep -q beside-witness witness.backup
follow docs/operate/witness.md#make-the-witness-a-data-node
says yes redis-cli ${REDIS/.10/.12} get beside-witness
says 1 redis-cli $REDIS del beside-witness

echo node3witness=on >>"$CONF"
follow docs/operate/members.md#start-the-new-node
follow docs/operate/witness.md#add-a-witness
follow docs/operate/members.md#remove-a-node
wait_ready $NODES
