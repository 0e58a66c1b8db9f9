# shellcheck shell=bash disable=SC2154
# The example cluster. This shell becomes the admin machine, 192.0.2.1. All machines share /srv/share, as with NFS.
begin 'the machines'
ip link add name lan type bridge
ip address add 192.0.2.1/24 dev lan
ip link set lan up
mkdir -p "$work/srv/upper" "$work/srv/work"
mount -t overlay -o "lowerdir=/srv,upperdir=$work/srv/upper,workdir=$work/srv/work" overlay /srv
mkdir -p /srv/share
# The machines begin with the files of this one, before the admin machine changes its own.
unshare --mount sh -c "ln -s /proc/\$\$/ns/mnt $work/pristine && exec sleep infinity" &
wait_until test -e "$work/pristine"
private-system "$work/admin"

folder moon
mkdir -p "$root/target/packages"
mount --bind . "$root/target/packages"
DPKG_DEB_COMPRESSOR_TYPE=none PROGRAM=$server "$root/packaging/build" deb >/dev/null

follow docs/operate/three-machines.md#1-install-the-package
follow docs/operate/three-machines.md#2-create-the-secrets-and-certificates
follow docs/operate/three-machines.md#3-write-the-configuration-file
follow docs/operate/three-machines.md#4-set-up-your-shell
follow docs/operate/three-machines.md#5-start-the-nodes
follow docs/operate/three-machines.md#6-check-the-cluster
ssh 192.0.2.10 test ! -e /etc/kvserver/ca.key
says 200 curl -s -o /dev/null -w '%{http_code}' --cacert "$CA" -u "default:$REDISCLI_AUTH" https://192.0.2.10:21940/
