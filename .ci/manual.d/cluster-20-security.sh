# shellcheck shell=bash disable=SC2154,SC2086
# Passwords, users and the cluster secret. What was replaced no longer works.
old_password=$REDISCLI_AUTH
follow docs/operate/security.md#a-password-for-redis-clients
REDISCLI_AUTH=$old_password says NOAUTH redis-cli $REDIS ping
follow docs/operate/security.md#users
says default redis-cli $REDIS acl whoami
REDISCLI_AUTH=$(<shop.password) says NOPERM redis-cli $REDIS --user shop get greeting
says 'permission denied' kvctl -f "$CONF" --user shop --password-file shop.password get greeting
says 401 curl -s -o /dev/null -w '%{http_code}' --cacert "$CA" https://192.0.2.10:21940/

cp /etc/kvserver/cluster-secret old-secret
follow docs/operate/security.md#rotate-the-cluster-secret
with_secret() { # file, timeout
    kvctl -e 192.0.2.10:21920 --tls-ca "$CA" --tls-cert /etc/kvserver/node.pem --tls-key /etc/kvserver/node.key --tls-name kv.internal \
        --secret-file "$1" --timeout-ms "$2" get greeting
}
says hello with_secret /etc/kvserver/cluster-secret 5000
says 'secrets differ' with_secret old-secret 1000
