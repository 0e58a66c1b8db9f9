#!/bin/sh
# Flags and configuration files are for redis-server. Any other first word is a command.
case ${1:--} in
-* | *.conf) exec redis-server "$@" ;;
*) exec "$@" ;;
esac
