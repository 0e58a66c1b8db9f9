"""redis-py. load.py describes the arguments, the input and the output."""

import os
import sys
import threading

import redis

clients: dict[str, redis.Redis | redis.RedisCluster] = {}


def connect(name: str) -> redis.Redis | redis.RedisCluster:
    _, mode, *variant = name.split("/")
    addresses = (address.split(":") for address in os.environ[mode.upper()].split(","))
    nodes = [(host, int(port)) for host, port in addresses]
    user, _, password = "".join(variant).partition(":")
    options: dict[str, object] = {"ssl": True} if "TLS_CA" in os.environ else {}
    if password:
        options |= {"username": user or None, "password": password}
    if mode == "sentinel":
        return redis.Sentinel(nodes, sentinel_kwargs=options).master_for("moon", **options)
    if mode == "cluster":
        return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(*node) for node in nodes], **options)
    return redis.Redis(*nodes[0], **options)


def write(name: str, key: str, value: str) -> None:
    outcome = "ok"
    try:
        if name not in clients:
            clients[name] = connect(name)
        clients[name].rpush(key, value)
        if "/node" in name:
            clients.pop(name).close()
    except Exception as error:  # noqa: BLE001 - Every exception reaches the application.
        outcome = f"{type(error).__name__}: {str(error)!r}"
    os.write(sys.stdout.fileno(), f"{value} {outcome}\n".encode())


if __name__ == "__main__":
    clients |= {name: connect(name) for name in sys.argv[1:]}
    for name, key, value in map(str.split, sys.stdin):
        threading.Thread(target=write, args=(name, key, value), daemon=True).start()
