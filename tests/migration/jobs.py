#!/usr/bin/env python3
"""A job queue that goes to the other server whenever one is read-only, until standard input closes. Then it checks that each job
was done once, in order.

    jobs.py redis://HOST:PORT rediss://HOST:PORT CA_FILE

The password of both servers is in REDISCLI_AUTH.
"""

import itertools
import os
import sys
from typing import Any
from urllib.parse import urlsplit

from data import Load
from servers import Client, Refused


class Queue(Load):
    def __init__(self, *servers: int | Client) -> None:
        """A number is the port of a server of these tests."""
        super().__init__(self.work)
        self.servers = itertools.cycle([Client(it) if isinstance(it, int) else it for it in servers])
        self.server = next(self.servers)
        self.used = [self.server]

    def call(self, *words: object) -> Any:
        """Any other failure ends the queue: then it could not know whether the command was executed."""
        while True:
            try:
                reply = self.server(*words)
            except Refused as error:
                if not str(error).startswith("READONLY"):
                    raise
                self.server = next(self.servers)
                continue
            if self.server is not self.used[-1]:
                self.used.append(self.server)
            return reply

    def work(self) -> None:
        self.call("LPUSH", "queue:waiting", self.steps)
        assert self.call("LMOVE", "queue:waiting", "queue:done", "RIGHT", "RIGHT") == str(self.steps)

    def check(self, moves: int) -> None:
        assert self.server("LRANGE", "queue:done", 0, -1) == [str(job) for job in range(self.steps)]
        assert len(self.used) == moves + 1, f"the queue has moved {len(self.used) - 1} times"


def connect(url: str, ca: str) -> Client:
    parts = urlsplit(url)
    return Client(parts.port or 6379, os.environ["REDISCLI_AUTH"], parts.hostname or "", ca if parts.scheme == "rediss" else "")


if __name__ == "__main__":
    with Queue(*(connect(url, sys.argv[3]) for url in sys.argv[1:3])) as queue:
        sys.stdin.read()
        queue.go_on()
    queue.check(moves=2)
    print(f"{queue.steps} jobs, each done once")
