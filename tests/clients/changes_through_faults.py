"""Runs mirror.py and audit.py of docs/develop/changes.md under load, through a killed leader, a rolling restart and a migration.

It needs an empty directory with both programs, kvserver and kvctl on the PATH, and the ports from 21920 on.
"""

import contextlib
import itertools
import random
import sqlite3
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

processes: dict[object, subprocess.Popen[bytes]] = {}
acknowledged: list[int] = []
is_over = threading.Event()


def port(shard: int, node: int) -> int:
    return 21930 + 3 * shard + node


def connect(shard: int, node: int, db: int = 0) -> redis.Redis:
    return redis.Redis(port=port(shard, node), db=db, socket_timeout=10, retry=Retry(NoBackoff(), 0))


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with contextlib.suppress(redis.RedisError, sqlite3.Error):
            if holds():
                return
        time.sleep(0.05)
    sys.exit(f"timed out: {what}")


def start(name: object, *command: object) -> None:
    with Path(f"{name}.out").open("ab") as log:
        processes[name] = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log)


def start_node(shard: int, node: int) -> None:
    start((shard, node), "kvserver", "--id", node, "-f", f"{shard}.conf", "--data", f"data{shard}")


def kvctl(*words: object) -> None:
    subprocess.run(["kvctl", "-f", "0.conf", "--timeout-ms", "30000", *map(str, words)], check=True, stdout=subprocess.DEVNULL)


def await_nodes() -> None:
    wait_until("all nodes serve", lambda: all(connect(0, node).ping() and connect(0, node).dbsize() >= 0 for node in range(3)))


def write() -> None:
    clients = [connect(0, node, db) for node in range(3) for db in (0, 3)]
    for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
        client, key = random.choice(clients), f"key:{random.randrange(300)}"
        other = random.choice([f"SET {key} {number}", f"SET {key} {number} PX 100", f"DEL {key}", f"RPUSH {key}:list {number}"]).split()
        with contextlib.suppress(redis.RedisError):
            client.set(f"order:{number}", 1)
            acknowledged.append(number)
            client.execute_command(*other)
        time.sleep(0.001)


def await_writes() -> None:
    count = len(acknowledged) + 200
    wait_until("writes", lambda: len(acknowledged) >= count)


def inject_faults() -> None:
    await_writes()
    leader = next(node for node in range(3) if connect(0, node).execute_command("ROLE")[0] == b"master")
    for name in ((0, leader), "mirror", "audit"):
        processes[name].kill()
        processes[name].wait()
    await_writes()
    start_node(0, leader)
    start_readers()
    for node in range(3):
        await_nodes()
        processes[0, node].terminate()
        processes[0, node].wait()
        start_node(0, node)
        await_writes()
    await_nodes()
    kvctl("shard", "enable")
    kvctl("shard", "add", "127.0.0.1:21923")
    kvctl("shard", "rebalance")
    await_writes()
    kvctl("shard", "move", "0-2000", "--to", 1)
    await_writes()


def start_readers() -> None:
    for name in ("mirror", "audit"):
        start(name, sys.executable, "-u", f"{name}.py")


def stored() -> dict[tuple[int, bytes], bytes]:
    # The consumer keeps moving its cursor.
    keys = {db: [key for key in connect(0, 0, db).scan_iter(count=1000) if key != b"{audit}cursor"] for db in (0, 3)}
    dumps: dict[tuple[int, bytes], bytes] = {}
    for db, names in keys.items():
        pipeline = connect(0, 0, db).pipeline(transaction=False)
        for key in names:
            pipeline.dump(key)
        dumps |= {(db, key): dump for key, dump in zip(names, pipeline.execute())}
    return dumps


def copied() -> dict[tuple[int, bytes], bytes]:
    with contextlib.closing(sqlite3.connect("copy.db")) as copy:
        return {(db, key): dump for db, key, dump in copy.execute("select * from keys") if key != b"{audit}cursor"}


def audited() -> Counter[bytes]:
    return Counter(connect(0, 0).lrange("{audit}log", 0, -1))


def main() -> None:
    for shard, count in enumerate((3, 1)):
        lines = [f"cluster=shard{shard}", "cluster_port_offset=10000"]
        for node in range(count):
            lines += [f"node{node}ip=127.0.0.1", f"node{node}port={port(shard, node) - 10}", f"node{node}resp={port(shard, node)}"]
        Path(f"{shard}.conf").write_text("\n".join(lines))
        for node in range(count):
            start_node(shard, node)
    await_nodes()
    connect(0, 0).set("earlier", "than the readers")
    start_readers()
    wait_until("the first cursors", lambda: copied() and connect(0, 0).exists("{audit}cursor"))
    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    inject_faults()
    is_over.set()
    writer.join()

    orders = Counter(key + b" written" for _, key in stored() if key.startswith(b"order:"))
    assert all(b"order:%d written" % number in orders for number in acknowledged)
    wait_until("each order is in the log of the consumer once", lambda: audited() == orders)
    wait_until("the copy equals the store", lambda: copied() == stored())
    assert "HISTORYGONE" not in Path("mirror.out").read_text(), "the copy was made by a second scan"
    print(f"the copy equals the store: {len(copied())} keys, and {len(orders)} orders were processed once")


if __name__ == "__main__":
    try:
        main()
    finally:
        for process in processes.values():
            process.kill()
