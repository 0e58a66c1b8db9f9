# shellcheck shell=bash disable=SC2029,SC2154
# The steps of an upgrade, with the same release.
follow docs/operate/upgrading.md#rolling-upgrade
says hello kvserver ctl -f "$CONF" get greeting

begin 'the ports after an upgrade of the package'
# A package whose configuration file has no strict ports. dpkg replaces that file, as it is unedited.
dpkg-deb --raw-extract kvserver_*.deb earlier
sed -i -E '/^(strict_ports|sentinel_port_offset|replica_port_offset)=/d' earlier/etc/kvserver/kv.conf
rm earlier/DEBIAN/preinst
chmod 755 earlier/DEBIAN
dpkg-deb -Znone --build earlier earlier.deb >/dev/null
spare=192.0.2.39
scp earlier.deb $spare:earlier.deb
scp kvserver_*.deb $spare:kvserver.deb
settings_after() { ssh $spare "dpkg -i $1 >/dev/null && kvserver check $CONF 2>/dev/null"; }
settings_after earlier.deb >earlier.txt
grep -qx strict_ports=off earlier.txt
for _ in upgrade reinstall; do settings_after kvserver.deb | diff earlier.txt -; done
ssh $spare dpkg --purge kvserver &>/dev/null
for _ in install reinstall; do says strict_ports=on settings_after kvserver.deb; done
ssh $spare 'dpkg --purge kvserver && rm ./*.deb' &>/dev/null
rm -r earlier earlier.deb
