#!/usr/bin/env bash
# Runs a command beside a Docker engine of its own, and removes all of it afterwards:
#   with-docker.sh COMMAND [ARGUMENT ...]     the command has $DOCKER_HOST
# Start it as root. All else runs in namespaces of its own, as user 200000 of the machine, which must be able to read the programs and
# the working directory. Limits are not enforced, and there is no way out of its network.
# From PATH: dockerd, docker, containerd, runc, ip.
set -euo pipefail
(($#)) || { sed -n '2,3s/^# //p' "$0" && exit 2; }

if [ -z "${DOCKER_DIR:-}" ]; then
    DOCKER_DIR=$(mktemp -d)
    export DOCKER_DIR
    chown 200000:200000 "$DOCKER_DIR"
    unshare --user sleep infinity &
    holder=$!
    trap 'kill $holder; rm -rf "$DOCKER_DIR"' EXIT
    while [ "$(readlink /proc/$holder/ns/user)" = "$(readlink /proc/self/ns/user)" ]; do sleep 0.05; done
    echo '0 200000 70000' | tee /proc/$holder/uid_map >/proc/$holder/gid_map
    # The script is process 1 there: when it ends, the kernel ends all containers and removes their mounts.
    nsenter --user --target $holder --setuid 0 --setgid 0 \
        unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc bash "$(realpath "$0")" "$@"
    exit
fi

export HOME=$DOCKER_DIR XDG_RUNTIME_DIR=/run/user DOCKER_HOST=unix:///run/user/docker.sock
unset DOCKER_CONTEXT DOCKER_CONFIG HTTP_PROXY HTTPS_PROXY http_proxy https_proxy
mount --make-rshared /
for place in /run /var/lib /var/log; do mount -t tmpfs none $place; done
mkdir /run/user
ip link set lo up
# Docker 20 writes a key to /etc/docker, where this user may not write.
if [[ $(dockerd --version) == 'Docker version 20.'* ]]; then echo "{\"deprecated-key-path\": \"$HOME/key.json\"}"; else echo '{}'; fi >"$HOME/daemon.json"
dockerd --config-file "$HOME/daemon.json" --rootless --host $DOCKER_HOST --iptables=false --storage-driver=vfs --data-root "$HOME/data" \
    </dev/null >"$HOME/dockerd.log" 2>&1 &
until docker info >/dev/null 2>&1; do
    ((SECONDS < 60)) || { tail -n 5 "$HOME/dockerd.log"; echo 'FAIL: dockerd does not start'; exit 1; }
    sleep 0.5
done
"$@"
