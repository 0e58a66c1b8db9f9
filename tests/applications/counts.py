"""The `RedisLock` of portalocker, which decides by the count of subscribers. See `steps.py` and `transfers.py`."""

import itertools
import os
from concurrent.futures import ThreadPoolExecutor

import redis
from portalocker import AlreadyLocked, RedisLock
from steps import PATIENCE, run

NODES = os.environ["NODES"].split(",")


class Rivals:
    """The holder of a lock at one node, and a rival at another."""

    def __init__(self, nodes: tuple[str, ...]) -> None:
        self.channel = f"lock:{'-'.join(nodes)}"
        self.holder, self.rival = map(self.lock, nodes)
        self.holder.acquire()

    def lock(self, node: str) -> RedisLock:
        # A busy machine must not make a holder look dead. The short sleep gives more attempts during a transfer.
        return RedisLock(self.channel, redis.from_url(f"redis://{node}"), unavailable_timeout=PATIENCE, thread_sleep_time=0.01)

    def contend(self) -> None:
        try:
            self.rival.acquire(timeout=0)
        except AlreadyLocked:
            assert not self.holder.lost, f"the holder has lost {self.channel}"
        else:
            raise AssertionError(f"{self.channel} has two holders")

    def pass_on(self) -> None:
        self.holder.release()
        self.rival.acquire(timeout=PATIENCE)
        self.rival.release()


class Portalocker:
    """A holder subscribes to a channel, and a client takes the lock if `PUBSUB NUMSUB` counts no other subscriber.

    Each ordered pair of nodes has a lock that stays held. In a step, every rival tries to take its lock and must fail.
    In the end each rival must get the lock that its holder has released.
    """

    def __init__(self) -> None:
        self.pairs = [Rivals(nodes) for nodes in itertools.permutations(NODES, 2)]
        self.threads = ThreadPoolExecutor(len(self.pairs))

    def step(self, number: int) -> None:
        list(self.threads.map(Rivals.contend, self.pairs))

    def check(self, steps: int) -> str:
        list(self.threads.map(Rivals.pass_on, self.pairs))
        return "never two holders"


if __name__ == "__main__":
    run([Portalocker])
