"""The Sentinel client of redis-py with default settings. It asks the nodes for the master, and uses no load balancer. See `steps.py`."""

import os

from redis.sentinel import Sentinel
from steps import run

MASTER = os.environ["SENTINEL_MASTER"]
SENTINELS = [(host, int(port)) for host, port in (node.split(":") for node in os.environ["NODES"].split(","))]


class SentinelClient:
    """A step writes a key at the master and reads it at a replica. Reads are linearizable, so the replica must have it."""

    def __init__(self) -> None:
        sentinel = Sentinel(SENTINELS)
        self.master, self.replica = sentinel.master_for(MASTER), sentinel.slave_for(MASTER)
        self.master_ports: set[int] = set()

    def step(self, number: int) -> None:
        self.master.set(f"redis-py:{number}", number)
        assert self.replica.get(f"redis-py:{number}") == b"%d" % number
        self.master_ports.add(self.master.info("server")["tcp_port"])

    def check(self, steps: int) -> str:
        assert self.master.mget([f"redis-py:{number}" for number in range(steps)]) == [b"%d" % number for number in range(steps)]
        return f"nothing lost, {len(self.master_ports)} nodes were its master"


if __name__ == "__main__":
    run([SentinelClient])
