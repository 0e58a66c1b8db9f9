"""redis-py with its default settings against several shards: its cluster client, and its plain one. See steps.py."""

import os
import time
from typing import Any

import redis
from steps import run

# Counters, in slots of all shards.
KEYS = 30


class Counters:
    """A step increments all counters in a pipeline and one of them alone, so a lost or doubled write shows in the next reply."""

    def __init__(self, client: Any) -> None:
        self.client = client
        self.counts = {f"{type(self).__name__}:{number}": 0 for number in range(KEYS)}

    def step(self, number: int) -> None:
        pipeline = self.client.pipeline(transaction=False)
        for key in self.counts:
            pipeline.incr(key)
            self.counts[key] += 1
        began = time.monotonic()
        self.expect(pipeline.execute(), list(self.counts.values()), began)
        key = list(self.counts)[number % KEYS]
        self.counts[key] += 1
        began = time.monotonic()
        self.expect(self.client.incr(key), self.counts[key], began)

    @staticmethod
    def expect(reply: object, expected: object, began: float) -> None:
        # The time tells whether the client has timed out and sent the commands again.
        assert reply == expected, f"{reply} instead of {expected}, after {time.monotonic() - began:.1f} s"

    def check(self, _: int) -> None:
        assert {key: int(self.client.get(key)) for key in self.counts} == self.counts
        assert set(self.client.scan_iter(f"{type(self).__name__}:*", count=1000)) == set(self.counts)


class ClusterClient(Counters):
    def __init__(self) -> None:
        super().__init__(redis.RedisCluster.from_url(f"redis://{os.environ['CLUSTER_NODE']}", decode_responses=True))


class PlainClient(Counters):
    def __init__(self) -> None:
        super().__init__(redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True))


if __name__ == "__main__":
    run([ClusterClient, PlainClient])
