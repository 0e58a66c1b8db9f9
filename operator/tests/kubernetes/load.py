"""A small Redis client, and a load that notices lost writes, doubled writes and pauses."""

import socket
import ssl
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

# The longest time for which a planned change may keep a writer waiting.
LONGEST_PAUSE_SECONDS = 1


class Refused(Exception):
    """An error reply."""


class Redis:
    """One connection, logged in."""

    def __init__(self, host: str, password: str, port: int = 6379, tls: ssl.SSLContext | None = None, timeout: float = 20) -> None:
        link = socket.create_connection((host, port), timeout / 10)
        link.settimeout(timeout)
        self.link = tls.wrap_socket(link, server_hostname=host) if tls else link
        self.replies = self.link.makefile("rb")
        if password:
            self.call("AUTH", password)

    def close(self) -> None:
        self.replies.close()
        self.link.close()

    def call(self, *words: object) -> Any:
        return self.pipeline([words])[0]

    def pipeline(self, commands: Sequence[Sequence[object]]) -> list[Any]:
        texts = ([str(word) for word in words] for words in commands)
        self.link.sendall("".join(f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words) for words in texts).encode())
        return [self.read() for _ in commands]

    def read(self) -> Any:
        line = self.replies.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionResetError("the node has closed the connection")
        kind, text = line[0], line[1:-2]
        if kind == "-":
            raise Refused(text)
        if kind == "$":
            return None if text == "-1" else self.replies.read(int(text) + 2)[:-2].decode()
        if kind == "*":
            return [self.read() for _ in range(int(text))]
        return int(text) if kind == ":" else text


@contextmanager
def traffic(host: str, password: str, commands: Sequence[Sequence[object]], period: float = 0.1) -> Iterator[None]:
    """Sends the commands once in each period of seconds. Faster replies do not raise that rate."""
    stop = threading.Event()

    def send() -> None:
        client, due = Redis(host, password), time.monotonic()
        while not stop.wait(due - time.monotonic()):
            due = time.monotonic() + period
            client.pipeline(commands)

    thread = threading.Thread(target=send, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


class CheckedLoad:
    """Writers that increment counters in many slots, through a service.

    A counter has one writer. So each reply must be one more than the last acknowledged value, plus at most
    the increments whose outcome is unknown.
    """

    WRITERS = 3
    COUNTERS = 40

    def __init__(self, host: str, password: str, tls: ssl.SSLContext | None = None) -> None:
        # TLS needs the name. Without it, the pauses do not include lookups.
        self.connect = partial(Redis, host if tls else socket.gethostbyname(host), password, tls=tls)
        keys = [f"counter:{writer}:{n}" for writer in range(self.WRITERS) for n in range(self.COUNTERS)]
        values = self.connect().pipeline([("GET", key) for key in keys])
        self.acknowledged = {key: int(value or 0) for key, value in zip(keys, values, strict=True)}
        self.unknown = dict.fromkeys(keys, 0)
        self.faults: list[str] = []
        self.writes = 0
        self.last_reply = [time.monotonic()] * self.WRITERS
        self.longest = self.longest_ever = 0.0
        self.stop = threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(n,), daemon=True) for n in range(self.WRITERS)]
        for thread in self.threads:
            thread.start()

    def write(self, writer: int) -> None:
        client, turn = None, 0
        while not self.stop.wait(0.03):
            key = f"counter:{writer}:{turn % self.COUNTERS}"
            try:
                client = client or self.connect(timeout=3)
                self.unknown[key] += 1
                value = client.call("INCR", key)
            except (OSError, Refused):
                client = None
                continue
            if not 1 <= value - self.acknowledged[key] <= self.unknown[key]:
                self.faults.append(f"{key} is {value} after {self.acknowledged[key]} and {self.unknown[key]} increments")
            self.unknown[key] = max(0, self.unknown[key] - (value - self.acknowledged[key]))
            self.acknowledged[key] = value
            now = time.monotonic()
            self.longest, self.last_reply[writer] = max(self.longest, now - self.last_reply[writer]), now
            self.longest_ever = max(self.longest_ever, self.longest)
            self.writes += 1
            turn += 1

    def is_writing(self) -> bool:
        return time.monotonic() - min(self.last_reply) < 0.5

    def take_longest_pause(self) -> float:
        """The longest time of a writer without an acknowledgement since the last call."""
        longest, self.longest = max(self.longest, time.monotonic() - min(self.last_reply)), 0.0
        return longest

    def finish(self) -> None:
        """Stops the writers, and reads all counters."""
        self.stop.set()
        for thread in self.threads:
            thread.join()
        client = self.connect()
        for key, least in self.acknowledged.items():
            value = int(client.call("GET", key) or 0)
            if not least <= value <= least + self.unknown[key]:
                self.faults.append(f"{key} ends as {value}, and {least} was acknowledged")
