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

from run import PATIENCE, Applications, wait

# A loopback address of this run alone, so the ports can be fixed.
HOST = f"127.77.{os.getpid() >> 8 & 255}.{os.getpid() & 255}"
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
            wait("agreement of the nodes", nodes_agree)
            applications.go_on()
            print(f"shard {move}: all applications went on", flush=True)


def maintain(program: str, commands: Sequence[str], shards: int, nodes: int, work: Callable[[str, Applications], None]) -> bool:
    """Does planned work on a new store while the commands run. `nodes` counts for each shard. Returns whether all is well."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="rebalance-") as directory:
        conf, log = Path(directory, "kv.conf"), Path(directory, "log")
        lines = (f"node{id}ip={HOST}\nnode{id}port={PEER_PORT + id}\nnode{id}resp={REDIS_PORT + id}\n" for id in range(nodes))
        # A busy machine must not cause an election, which clients would notice.
        conf.write_text("".join(lines) + f"election_ms=1000\nstrict_ports=on\ncluster_port_offset={CLUSTER_PORT - REDIS_PORT}\n")
        start = [program, "cluster", "-f", str(conf), "--data", directory, *(["--shards", str(shards)] if shards > 1 else [])]
        with log.open("w") as file:
            cluster = subprocess.Popen(start, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        applications, is_well = None, False
        try:
            wait("nodes", lambda: "Ctrl-C stops all nodes" in log.read_text())
            addresses = {"REDIS_URL": f"redis://{HOST}:{REDIS_PORT}", "CLUSTER_NODE": f"{HOST}:{CLUSTER_PORT}"}
            addresses["NODES"] = ",".join(f"{HOST}:{REDIS_PORT + id}" for id in range(nodes))
            applications = started = Applications(commands, {**os.environ, **addresses, "NO_ERRORS": "1"})
            wait("applications", lambda: len(started.started) == len(commands))
            applications.go_on()
            work(program, applications)
            is_well = applications.end()
        finally:
            if applications:
                applications.kill()
            if not is_well:
                print("--- end of the log of the nodes", *log.read_text().splitlines()[-40:], sep="\n")
            cluster.terminate()
            cluster.wait()
        return is_well


if __name__ == "__main__":
    sys.exit(not maintain(sys.argv[1], sys.argv[2:], shards=3, nodes=NODES, work=move_slots))
