# shellcheck shell=bash disable=SC2154,SC2086
# Changes of the members.
follow docs/operate/members.md#replace-a-disk
follow docs/operate/members.md#choose-the-leader
wait_until says '"leader_id":0' curl -s --cacert "$CA" https://192.0.2.10:21940/status
kvctl -f "$CONF" member priority 0 0 >/dev/null
kvctl -f "$CONF" transfer --away >/dev/null

follow docs/operate/members.md#start-the-new-node
follow docs/operate/members.md#make-the-node-a-member
kvctl -f "$CONF" member demote 3 >/dev/null
kvctl -f "$CONF" member promote 3 >/dev/null
follow docs/operate/members.md#remove-a-node

follow docs/operate/members.md#start-the-new-node
follow docs/operate/members.md#replace-a-node
says hello redis-cli ${REDIS/.10/.13} get greeting

begin 'node 2 returns, for the later pages'
ssh 192.0.2.12 'systemctl stop kvserver && rm -r /var/lib/kvserver/node-2'
ssh 192.0.2.12 'echo OPTIONS=--join >>/etc/default/kvserver && systemctl start kvserver && sed -i /^OPTIONS/d /etc/default/kvserver'
kvctl -f "$CONF" member add 2 192.0.2.12:21920 --resp 192.0.2.12:21930 --http 192.0.2.12:21940 --learner >/dev/null
kvctl -f "$CONF" member promote 2 >/dev/null
follow docs/operate/members.md#remove-a-node
wait_ready $NODES
