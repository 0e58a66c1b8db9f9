"""Runs bank.py, mirror.py and audit.py of docs/develop/changes.md under load, through kills, a rolling restart and a migration.

It needs an empty directory with these programs, kvserver and kvctl on the PATH, the ports from 21920 on, and a PostgreSQL with an
empty database `bank`.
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

import psycopg
import redis
from redis.backoff import NoBackoff
from redis.crc import key_slot
from redis.retry import Retry

# A first copy of these accounts takes several replies.
ACCOUNTS = [b"{bank}:%d" % number for number in range(1500)]
BALANCE = 100
READERS = ("bank", "mirror", "audit")

processes: dict[object, subprocess.Popen[bytes]] = {}
acknowledged: list[int] = []
# The number of accounts, their sum and the cursor, for each state of PostgreSQL that was seen.
states: set[tuple[int, int, str]] = set()
is_over = threading.Event()


def port(shard: int, node: int) -> int:
    return 21930 + 3 * shard + node


def connect(shard: int, node: int, db: int = 0) -> redis.Redis:
    return redis.Redis(port=port(shard, node), db=db, socket_timeout=10, retry=Retry(NoBackoff(), 0))


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with contextlib.suppress(redis.RedisError, sqlite3.Error, psycopg.Error):
            if holds():
                return
        time.sleep(0.05)
    sys.exit(f"timed out: {what}")


def start(name: object, *command: object) -> None:
    with Path(f"{name}.out").open("ab") as log:
        processes[name] = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log)


def start_node(shard: int, node: int) -> None:
    start((shard, node), "kvserver", "--id", node, "-f", f"{shard}.conf", "--data", f"data{shard}")


def start_readers(*names: str) -> None:
    for name in names:
        start(name, sys.executable, "-u", f"{name}.py")


def kill(*names: object) -> None:
    for name in names:
        assert processes[name].poll() is None, f"{name} has exited: {Path(f'{name}.out').read_text()[-2000:]}"
        processes[name].kill()
    for name in names:
        processes[name].wait()


def kvctl(*words: object) -> None:
    subprocess.run(["kvctl", "-f", "0.conf", "--timeout-ms", "30000", *map(str, words)], check=True, stdout=subprocess.DEVNULL)


def await_nodes() -> None:
    wait_until("all nodes serve", lambda: all(connect(0, node).ping() and connect(0, node).dbsize() >= 0 for node in range(3)))


def other_write(number: int) -> list[str]:
    key = f"key:{random.randrange(100)}"
    strings = [f"SET {key} {number}", f"SET {key} {number} PX 100", f"EXPIRE {key} 1000", f"PERSIST {key}", f"DEL {key}"]
    hashes = [f"HSET {key}:hash {number % 3} {number}", f"HDEL {key}:hash {number % 3}"]
    lists = [f"RPUSH {key}:list {number} a", f"LPUSH {key}:list {number} b", f"LPOP {key}:list", f"RPOP {key}:list 2"]
    return random.choice(strings + hashes + lists).split()


def write() -> None:
    clients = [connect(0, node) for node in range(3)]
    for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
        client, amount = random.choice(clients), random.randrange(1, 50)
        payer, payee = random.sample(ACCOUNTS, 2)
        with contextlib.suppress(redis.RedisError):
            client.set(f"order:{number}", 1)
            acknowledged.append(number)
            client.pipeline().decrby(payer, amount).incrby(payee, amount).execute()
            client.execute_command(*other_write(number))
        time.sleep(0.001)


def watch_bank() -> None:
    with psycopg.connect("dbname=bank", autocommit=True) as copy:
        while not is_over.wait(0.005):
            with contextlib.suppress(psycopg.errors.UndefinedTable):
                states.update(copy.execute("select count(*), coalesce(sum(balance), 0), (select cursor from progress) from accounts"))


def await_writes() -> None:
    count = len(acknowledged) + 50
    wait_until("writes", lambda: len(acknowledged) >= count)


def await_states() -> None:
    count = len(states) + 10
    wait_until("new states of PostgreSQL", lambda: len(states) >= count)


def inject_faults() -> None:
    await_writes()
    leader = next(node for node in range(3) if connect(0, node).execute_command("ROLE")[0] == b"master")
    kill((0, leader), *READERS)
    await_writes()
    start_node(0, leader)
    start_readers(*READERS)
    await_nodes()
    await_states()
    kill(*[(0, node) for node in range(3)])
    for node in range(3):
        start_node(0, node)
    await_writes()
    await_states()
    for node in range(3):
        await_nodes()
        processes[0, node].terminate()
        processes[0, node].wait()
        start_node(0, node)
        await_writes()
    await_nodes()
    kvctl("shard", "enable", "--force")
    kvctl("shard", "add", "127.0.0.1:21923")
    kvctl("shard", "rebalance")
    await_writes()
    # The rebalance has given the upper half of the slots to shard 1. The accounts move to the other shard.
    slot = key_slot(b"{bank}")
    kvctl("shard", "move", f"{slot - 1000}-{slot + 1000}", "--to", int(slot < 8192))
    await_writes()
    await_states()


def stored() -> dict[bytes, tuple[object, int | None]]:
    """Returns the value and the deadline of each key."""
    # The consumer keeps moving its cursor.
    keys = [key for key in connect(0, 0).scan_iter(count=1000) if key != b"{audit}cursor"]
    pipeline = connect(0, 0).pipeline(transaction=False)
    for key in keys:
        if key.endswith(b":hash"):
            pipeline.hgetall(key)
        elif key.endswith((b":list", b"}log")):
            pipeline.lrange(key, 0, -1)
        else:
            pipeline.get(key)
        pipeline.pexpiretime(key)
    replies = pipeline.execute()
    return {key: (value, None if deadline == -1 else deadline) for key, value, deadline in zip(keys, replies[::2], replies[1::2])}


def mirrored() -> dict[bytes, tuple[object, int | None]]:
    keys: dict[bytes, tuple[object, int | None]] = {}
    with contextlib.closing(sqlite3.connect("copy.db")) as copy:
        for key, value, deadline in copy.execute("select * from keys where key != ?", [b"{audit}cursor"]):
            items = dict(copy.execute("select field, value from items where key = ? order by field", [key]))
            keys[key] = (items if key.endswith(b":hash") else list(items.values()) or value, deadline)
    return keys


def balances() -> dict[bytes, int]:
    with psycopg.connect("dbname=bank") as copy:
        return dict(copy.execute("select * from accounts").fetchall())


def audited() -> Counter[bytes]:
    return Counter(connect(0, 0).lrange("{audit}log", 0, -1))


def await_copies() -> None:
    accounts = dict(zip(ACCOUNTS, map(int, connect(0, 0).mget(ACCOUNTS))))
    wait_until("PostgreSQL equals the store", lambda: balances() == accounts)
    wait_until("SQLite equals the store", lambda: mirrored() == stored())


def copy_again() -> None:
    """Has both programs replace a wrong copy by a first copy of two shards."""
    kill("bank", "mirror")
    with psycopg.connect("dbname=bank") as bank, contextlib.closing(sqlite3.connect("copy.db", isolation_level=None)) as mirror:
        for statement in ("insert into accounts values ('stale', 1)", "update progress set cursor = 'wrong'"):
            bank.execute(statement)
        mirror.executescript("insert into keys values (x'00', 1, null); update progress set cursor = 'wrong'")
    start_readers("bank", "mirror")
    await_copies()


def main() -> None:
    for shard, count in enumerate((3, 1)):
        lines = [f"cluster=shard{shard}", "cluster_port_offset=10000"]
        for node in range(count):
            lines += [f"node{node}ip=127.0.0.1", f"node{node}port={port(shard, node) - 10}", f"node{node}resp={port(shard, node)}"]
        Path(f"{shard}.conf").write_text("\n".join(lines))
        for node in range(count):
            start_node(shard, node)
    await_nodes()
    connect(0, 0).mset(dict.fromkeys(ACCOUNTS, BALANCE))
    start_readers("audit")
    wait_until("the first cursor", lambda: connect(0, 0).exists("{audit}cursor"))
    threads = [threading.Thread(target=job, daemon=True) for job in (write, watch_bank)]
    for thread in threads:
        thread.start()
    start_readers("bank", "mirror")
    wait_until("the first copies", lambda: balances() and mirrored())
    inject_faults()
    is_over.set()
    for thread in threads:
        thread.join()

    orders = Counter(key + b" written" for key in stored() if key.startswith(b"order:"))
    assert all(b"order:%d written" % number in orders for number in acknowledged)
    wait_until("each order is in the log of the consumer once", lambda: audited() == orders)
    await_copies()
    wrong = {state for state in states if state != (0, 0, "*") and state[:2] != (len(ACCOUNTS), len(ACCOUNTS) * BALANCE)}
    assert not wrong, f"PostgreSQL had states that the bank never had: {list(wrong)[:3]}"
    for name in READERS:
        assert "HISTORYGONE" not in Path(f"{name}.out").read_text(), f"{name} has lost its cursor"
    copy_again()
    client = redis.RedisCluster("127.0.0.1", port(0, 0) + 10000)
    cursor, _ = client.execute_command("CHANGES", "$", target_nodes=client.RANDOM)
    client.set("cluster", 1)
    _, changes = client.execute_command("CHANGES", cursor, "BLOCK", 1000, "MATCH", "cluster", target_nodes=client.RANDOM)
    assert [change[2:] for change in changes] == [[b"cluster", b"written"]], changes
    print(f"the copies equal the store: {len(states)} states of the bank were right, and {len(orders)} orders were processed once")


if __name__ == "__main__":
    try:
        main()
    finally:
        for process in processes.values():
            process.kill()
