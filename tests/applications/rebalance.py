#!/usr/bin/env python3
"""Runs cluster clients of others, unmodified, while the slots of three shards move. No client may get an error.

    rebalance.py KVSERVER COMMAND...

The commands are as for `run.py`. REDIS_URL is the Redis port of one node, and CLUSTER_NODE is its cluster port.
`redis-cli --cluster check` and `redis-benchmark --cluster` run beside them. A shard has one node, or SHARD_NODES.
"""

import concurrent.futures
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

from harness.launcher import OWN_LOOPBACK as HOST
from harness.launcher import Address, Nodes, tail, wait
from run import PATIENCE, Applications

PEER_PORT, REDIS_PORT, CLUSTER_PORT = 11_000, 11_010, 11_020
NODES = int(os.environ.get("SHARD_NODES", "1"))
# Slots move between all shards, and each shard keeps some.
MOVES = ["move 100-5400 --to 1", "move 5500-10900 --to 2", "move 11000-16383 --to 0", "move 0-10000 --to 1", "rebalance"]


def output(*command: object) -> str:
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode:
        raise RuntimeError(f"{command} failed with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + done.stderr


def nodes_agree() -> bool:
    """Runs `redis-cli --cluster check`. It asks one node after the other, so they differ if slots move in between."""
    command = ["redis-cli", "--cluster", "check", f"{HOST}:{CLUSTER_PORT}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert "Check slots coverage" in done.stdout, done.stdout + done.stderr
    return done.returncode == 0 and "All 16384 slots covered" in done.stdout


def benchmark() -> None:
    load = ["-c", 6, "-n", 120, "-r", 1000, "-t", "set,get,incr,lpush,mset", "--csv"]
    report = output("redis-benchmark", "--cluster", "-h", HOST, "-p", CLUSTER_PORT, *load)
    assert '"MSET (10 keys)"' in report, report


def move_slots(program: str, applications: Applications) -> None:
    with concurrent.futures.ThreadPoolExecutor() as threads:
        for move in MOVES:
            moving = threads.submit(output, program, "ctl", "-e", f"{HOST}:{PEER_PORT}", "shard", *move.split())
            while not moving.done():
                benchmark()
                nodes_agree()
            moving.result()
            wait("agreement of the nodes", nodes_agree, PATIENCE)
            applications.go_on()
            print(f"shard {move}: all applications went on", flush=True)


def maintain(program: str, commands: Sequence[str], shards: int, nodes: int, work: Callable[[str, Applications], None]) -> bool:
    """Does planned work on a new store while the commands run. Each shard has `nodes` nodes. Returns whether all commands pass."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="rebalance-") as directory:
        ports = {id: Address(PEER_PORT + id, REDIS_PORT + id, ip=HOST) for id in range(nodes)}
        # A busy machine must not cause an election, which clients would notice.
        settings = {"election_ms": 1000, "strict_ports": "on", "cluster_port_offset": CLUSTER_PORT - REDIS_PORT}
        cluster = Nodes(Path(program), Path(directory), ports, settings)
        addresses = {"REDIS_URL": f"redis://{HOST}:{REDIS_PORT}", "CLUSTER_NODE": f"{HOST}:{CLUSTER_PORT}"}
        addresses["NODES"] = ",".join(f"{HOST}:{address.resp}" for address in ports.values())
        has_passed = False
        with cluster.supervised(*(["--shards", shards] if shards > 1 else [])):
            applications = Applications(commands, {**os.environ, **addresses, "NO_ERRORS": "1"})
            try:
                applications.wait_until_started()
                applications.go_on()
                work(program, applications)
                has_passed = applications.end()
            finally:
                applications.kill()
                if not has_passed:
                    print("--- end of the log of the nodes", tail(cluster.log(0), 40), sep="\n")
        return has_passed


if __name__ == "__main__":
    sys.exit(not maintain(sys.argv[1], sys.argv[2:], shards=3, nodes=NODES, work=move_slots))
