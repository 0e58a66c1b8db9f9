# shellcheck shell=bash disable=SC2154
# Steps that have not moved to the example cluster yet.
# shellcheck disable=SC2034
old_retries=300
for machine in 10 11 12 13; do ip address add "192.0.2.$machine/32" dev lo; done
readme_cluster
follow docs/upgrading.md#which-release-runs
export KVCTL_ENDPOINTS=127.0.1.1:21920,127.0.1.1:21921
begin docs/members.md
kvctl member demote 2
kvctl member promote 2
kvctl member priority 2 1
wait_until says '"leader_id":2' curl -s http://127.0.0.1:21940/status
kvctl member priority 2 0
wait_until kvctl transfer 0
kvctl transfer --away
kvctl member remove 2
wait_until kvctl member add 2 127.0.1.1:21922 --learner
stop_nodes cluster
unset KVCTL_ENDPOINTS

# A new user sets up three machines, moves the data of a Redis, finds a failing node, and recovers from a lost majority.
folder machines
follow docs/installing.md#1-write-the-conf-file
follow docs/tls.md#make-certificates
follow docs/installing.md#3-start-the-nodes
follow docs/installing.md#4-check-the-cluster
kvserver completions bash >/dev/null
kvctl completions fish >/dev/null

redis-server --port 6379 --save '' --repl-diskless-sync-delay 0 >redis.log &
redis=$!
wait_until says OK redis-cli set greeting hello ex 3600
redis-cli rpush jobs a b >/dev/null
follow docs/migrating.md#import-a-file
says hello kvctl -f kv.conf get greeting
follow docs/migrating.md#import-from-a-running-server
follow docs/migrating.md#export-to-redis
follow docs/backups.md#back-up
redis-cli acl setuser clerk on ">PASSWORD" "~*" +get >/dev/null

stop_nodes 2
KVSERVER_CLUSTER_SECRET=$(openssl rand -hex 32) type_in 'kvserver --id 2 -f kv.conf --data data' ''
follow docs/troubleshooting.md#find-the-failing-node
stop_nodes 2
type_in 'kvserver --id 2 -f kv.conf --data data' ''
wait_until kvctl -f kv.conf status

stop_nodes 0 1 2
follow docs/backups.md#back-up-a-stopped-node
rm -r data/node-0 data/node-1
follow docs/disasters.md#1-choose-the-survivor
follow docs/disasters.md#2-recover-it
follow docs/disasters.md#3-add-the-other-nodes
says hello kvctl -f kv.conf get greeting

follow docs/members.md#add-a-node
kvctl -f new.conf member remove 3 >/dev/null
stop_nodes 3
rm -r data/node-3
type_in 'kvserver --id 3 --join -f new.conf --data data' ''
follow docs/members.md#replace-a-node
stop_nodes 0 1 2 3

folder single
follow docs/operating.md#start
follow docs/operating.md#rolling-restart
cp kv.conf new.conf
cp ../machines/monday.backup .
follow docs/backups.md#restore
says hello redis-cli -p 21930 get greeting
redis-cli -p 21930 del jobs >/dev/null
kvctl -f kv.conf backup strings.backup >/dev/null
redis-cli -p 21930 --pipe <strings.backup >/dev/null

follow docs/migrating.md#copy-the-users
says hello redis-cli -p 21930 --user clerk --askpass get greeting <<<PASSWORD
stop $redis

follow docs/security.md#users
redis-cli -p 21930 acl setuser default off >/dev/null
says NOAUTH redis-cli -p 21930 get greeting
says admin redis-cli -p 21930 --user admin --askpass acl whoami <<<PASSWORD
kvctl -f kv.conf unlock
says default redis-cli -p 21930 acl whoami
stop_nodes 0
openssl rand -hex 32 >cluster-secret
{ cat new.conf; echo cluster_secret_file=cluster-secret; blocks docs/backups.md#scheduled-backups ini | sed 's|/var/lib/kvserver/||'; } >kv.conf
type_in 'kvserver --id 0 -f kv.conf --data data' ''
KVCTL_PASSWORD=PASSWORD follow docs/security.md#the-cluster-secret
stop_nodes 0

# Somebody flushes a cluster. A directory stands for the bucket, and the real time of the flush for that of the pages.
folder archive
kvserver reference -n 3 >kv.conf
blocks docs/archive.md#set-up ini | sed 's|s3://backups/||' >>kv.conf
printf '%s\n' cluster=new node0ip=127.0.0.1 node0port=22920 node0resp=22930 >new.conf
for id in 0 1 2; do type_in "kvserver --id $id -f kv.conf --data data" ''; done
wait_until says range kvctl archive list moon
redis-cli -p 21930 config set maxmemory-policy allkeys-lru
redis-cli -p 21930 mset user:1 Ada user:2 Grace user:3 Edsger other value
flush() { redis-cli -p 21930 flushall && redis-cli -p 21930 mset user:1 new user:2 new; }
has_users() { [ "$(redis-cli -p "$1" mget user:1 user:3 other | grep . | paste -sd " ")" = "$2" ]; }
sleep 0.1 # The flush gets a millisecond of its own.
flush
wait_until says 'the state before it' kvctl archive list moon
read -r _ _ flushed _ _ before _ < <(grep FLUSHALL "$printed")
real=([s3://backups/moon]=moon [2026-12-29T14:30:07.411Z]=$before [2026-12-29T14:30:07.412Z]=$flushed)
follow docs/archive.md#list
follow docs/archive.md#verify
follow docs/archive.md#bring-back-some-keys
has_users 21930 'new Edsger'
follow docs/disasters.md#with-an-archive
has_users 21930 'new Edsger value'
flush
stop_nodes 2
follow docs/disasters.md#without-an-archive
has_users 21930 'new Edsger value'
stop_nodes 0 1
type_in 'kvserver --id 0 -f new.conf --data new' ''
follow docs/archive.md#restore
has_users 22930 'Ada Edsger value'
stop_nodes 0
real=()

folder tls
kvserver reference >kv.conf
follow docs/tls.md#make-certificates
type_in 'kvserver --id 0 -f kv.conf --data data' ''
follow docs/tls.md#connect-with-tls
stop_nodes 0
follow docs/tls.md#mutual-tls-for-clients
type_in 'kvserver --id 0 -f kv.conf --data data' ''
follow docs/tls.md#connect-with-a-client-certificate
stop_nodes 0
# The rules of Python 3.13 and newer.
openssl verify -x509_strict -purpose sslserver -CAfile ca.pem node.pem >/dev/null
openssl verify -x509_strict -purpose sslclient -CAfile client-ca.pem shop.pem >/dev/null
sed -i "s|=$PWD/|=|" kv.conf
printf 'subjectAltName=DNS:kv.internal\nextendedKeyUsage=serverAuth\n' >server.ext
openssl x509 -req -in node.csr -CA ca.pem -CAkey ca.key -extfile server.ext -out node.pem 2>openssl.log
says "$(blocks docs/tls.md#certificate-requirements text)" kvserver check kv.conf
openssl x509 -req -in node.csr -CA ca.pem -CAkey ca.key -out node.pem 2>openssl.log
if says 'Version: 1' openssl x509 -in node.pem -text >/dev/null; then says 'X.509 version 1' kvserver check kv.conf; fi
