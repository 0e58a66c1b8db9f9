# shellcheck shell=bash disable=SC2154
# The steps of an upgrade, with the same release.
follow docs/upgrading.md#rolling-upgrade
says hello kvserver ctl -f "$CONF" get greeting
