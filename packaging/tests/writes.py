"""Writers that notice each failed, lost or doubled write."""

import contextlib
import ssl
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from threading import Event

from load import Redis

WRITERS = 3
# A request that waits for a lost quorum gets no error for five seconds, so such a loss shows as a slow write.
SLOWEST_WRITE_SECONDS = 2


def count(connect: Callable[[], Redis], stop: Event) -> tuple[str, int, float]:
    """Increments a new counter until `stop`. Returns its key, its value and the time of the slowest write.

    As a library does, it sends a command again on a new connection if the node has closed the old one.
    An error reply or a refused connection is a failure.
    """
    key, value, slowest = f"counter:{uuid.uuid4()}", 0, 0.0
    client = connect()
    while not stop.wait(0.01):
        began = time.monotonic()
        try:
            reply = client.call("INCR", key)
        except (ConnectionResetError, BrokenPipeError, ssl.SSLEOFError):
            client = connect()
            reply = client.call("INCR", key)
        value += 1
        assert reply == value, f"increment {value} has returned {reply}"
        slowest = max(slowest, time.monotonic() - began)
    return key, value, slowest


@contextlib.contextmanager
def no_failed_write(connect: Callable[[], Redis]) -> Iterator[None]:
    """Writes while the block runs, and reads the counters afterwards."""
    stop = Event()
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(count, connect, stop) for _ in range(WRITERS)]
        try:
            yield
        finally:
            stop.set()
    keys, values, times = zip(*(writer.result() for writer in writers), strict=True)
    assert min(values) > 100, f"too few writes: {values}"
    assert connect().call("MGET", *keys) == [str(value) for value in values]
    print(f"  {sum(values)} writes, none failed, and the slowest took {max(times):.2f} s")
    assert max(times) < SLOWEST_WRITE_SECONDS
