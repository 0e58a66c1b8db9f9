#!/usr/bin/env python3
"""Runs applications of others, unmodified, through planned leadership transfers among three nodes. No client may get an error.

    transfers.py KVSERVER COMMAND...

The commands are as for `run.py`. NODES are the Redis ports of the nodes, and CLUSTER_NODE is the cluster port of one.
"""

import sys

from rebalance import HOST, PEER_PORT, maintain, output
from run import Applications

# After the first transfer, each node passes the leadership to each other node.
LEADERS = [0, 1, 2, 0, 2, 1, 0]


def transfer(program: str, applications: Applications) -> None:
    for leader in LEADERS:
        output(program, "ctl", "-e", f"{HOST}:{PEER_PORT}", "transfer", leader)
        applications.go_on()
        print(f"transfer to node {leader}: all applications went on", flush=True)


if __name__ == "__main__":
    sys.exit(not maintain(sys.argv[1], sys.argv[2:], shards=1, nodes=3, work=transfer))
