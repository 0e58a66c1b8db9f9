"""compose.yaml on a real Docker engine. .ci/steps/compose runs this file."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import time
from functools import partial
from pathlib import Path

from load import Redis, Refused
from writes import no_failed_write

NODES = {"moon-0": 6379, "moon-1": 6380, "moon-2": 6381}


def run(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=180).stdout.strip()


compose = partial(run, "docker-compose", "--progress=quiet")


def connect() -> Redis:
    """Connects to the first published port that answers, as a client with a list of addresses does."""
    for port in NODES.values():
        with contextlib.suppress(OSError):
            client = Redis("127.0.0.1", os.environ.get("MOON_PASSWORD", ""), port)
            client.call("PING")
            return client
    raise ConnectionRefusedError("no node answers")


def containers() -> list[dict[str, str]]:
    return [json.loads(line) for line in compose("ps", "--format=json").splitlines()]


def write_after_failover() -> None:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, Refused):
            connect().call("SET", "killed", "yes")
            return
    raise AssertionError("two nodes accept no write")


def main() -> None:
    image = run("docker", "load", "--quiet", "--input=image.tar").split()[-1]
    folders = Path(tempfile.mkdtemp())
    for name in ("shop", "copy"):
        (folders / name).mkdir()
        shutil.copy("compose.yaml", folders / name)
    os.chdir(folders / "shop")
    in_container = partial(run, "docker", "run", "--rm", "--network=shop_default", image)
    compose("up", "--wait")
    assert [container["Health"] for container in containers()] == ["healthy"] * 3
    assert connect().call("SET", "greeting", "hello") == "OK"
    assert [Redis("127.0.0.1", "", port).call("GET", "greeting") for port in NODES.values()] == ["hello"] * 3
    assert in_container("redis-cli", "-h", "moon", "get", "greeting") == "hello"
    assert "cluster_state:ok" in in_container("redis-cli", "-h", "moon", "-p", "16379", "cluster", "info")
    leader, port = in_container("redis-cli", "-h", "moon", "-p", "26379", "sentinel", "get-master-addr-by-name", "moon").split()
    assert in_container("redis-cli", "-h", leader, "-p", port, "get", "greeting") == "hello"

    compose("kill", leader)
    write_after_failover()
    compose("up", "--wait")
    assert Redis("127.0.0.1", "", NODES[leader]).call("GET", "killed") == "yes"
    print("compose: a write succeeds after a kill of the leader")

    run("docker", "tag", image, "moon-redis:next")
    os.environ["MOON_IMAGE"] = "moon-redis:next"
    with no_failed_write(connect):
        for node in NODES:
            compose("up", "--wait", node)
    assert [container["Image"] for container in containers()] == ["moon-redis:next"] * 3
    print("compose: an upgrade of one node at a time fails no write")

    compose("down")
    os.environ["MOON_PASSWORD"] = "secret1"
    compose("up", "--wait")
    assert connect().call("MGET", "greeting", "killed") == ["hello", "yes"]
    assert "NOAUTH" in in_container("sh", "-c", "redis-cli -h moon get greeting 2>&1 || true")
    assert "secret" in in_container("sh", "-c", "! kvctl -e moon-0:21920 get greeting 2>&1")
    assert compose("exec", "-T", "moon-0", "kvctl", "get", "greeting") == "hello"
    assert compose("exec", "-T", "moon-0", "kvctl", "health", "--wait=60s").startswith("healthy: 3 of 3")
    print("compose: the volumes keep the data, and a password protects the Redis port and the peer port")

    secrets = {compose("exec", "-T", node, "cat", "/run/moon/cluster-secret") for node in NODES}
    assert [len(secret) for secret in secrets] == [64]
    del os.environ["MOON_PASSWORD"]
    compose("up", "--wait")
    assert "NOAUTH" in in_container("sh", "-c", "redis-cli -h moon get greeting 2>&1 || true")
    os.environ["MOON_PASSWORD"] = "secret1"
    print("compose: the nodes share a random secret, and the store stays closed without MOON_PASSWORD")

    ids = [container["ID"] for container in containers()]
    copy = partial(compose, f"--file={folders}/copy/compose.yaml")
    copy("create")
    copy("down", "--volumes")
    assert [container["ID"] for container in containers()] == ids
    assert connect().call("GET", "greeting") == "hello"
    compose("down", "--volumes")
    print("compose: a copy in another folder has containers and volumes of its own")


if __name__ == "__main__":
    main()
