"""redis-py. load.py describes the arguments, the input and the output."""

import os
import sys
import threading
from collections.abc import Callable

import redis

Push = Callable[[str, str], object]


def connect(mode: str) -> Push:
    addresses = (address.split(":") for address in os.environ[mode.upper()].split(","))
    nodes = [(host, int(port)) for host, port in addresses]
    tls = {"ssl": True} if "TLS_CA" in os.environ else {}
    if mode == "sentinel":
        return redis.Sentinel(nodes, sentinel_kwargs=tls).master_for("moon", **tls).rpush
    if mode == "cluster":
        return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in nodes], **tls).rpush
    return redis.Redis(*nodes[0], **tls).rpush


def write(client: Push, key: str, value: str) -> None:
    outcome = "ok"
    try:
        client(key, value)
    except Exception as error:  # noqa: BLE001 - Every exception reaches the application.
        outcome = f"{type(error).__name__}: {str(error)!r}"
    os.write(sys.stdout.fileno(), f"{value} {outcome}\n".encode())


if __name__ == "__main__":
    clients = {name: connect(name.split("/")[1]) for name in sys.argv[1:]}
    for name, key, value in map(str.split, sys.stdin):
        threading.Thread(target=write, args=(clients[name], key, value), daemon=True).start()
