# shellcheck shell=bash disable=SC2154
# Zones, monitoring, and the search for a node with a wrong cluster secret.
follow docs/operate/data-centres.md#give-each-node-a-zone
wait_until says 'dublin, frankfurt, paris' kvctl -f "$CONF" status # The page says to wait.
follow docs/operate/data-centres.md#check-the-zones
says '"zone":"dublin"' kvctl -f "$CONF" status --json

follow docs/operate/monitoring.md#the-verdict
follow docs/operate/monitoring.md#health-of-the-members
follow docs/operate/monitoring.md#slow-commands

ssh 192.0.2.12 'openssl rand -hex 32 >/etc/kvserver/cluster-secret && systemctl restart kvserver'
# A node that has just started reports its replay first.
wait_until says 'no leader is known' curl -s --cacert "$CA" https://192.0.2.12:21940/readyz
follow docs/operate/troubleshooting.md#find-the-failing-node
copy_config 192.0.2.12
rolling_restart 192.0.2.12
