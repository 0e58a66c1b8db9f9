"""A Redis client that never retries and sends nothing unasked, so the time of a call is that of its commands."""

import socket
from collections.abc import Iterable, Sequence
from typing import Any, Self

from harness import Failure

Command = Sequence[bytes | str | int]


class ErrorReply(Failure):
    """The server has answered with an error."""


def bulk(word: bytes | str | int) -> bytes:
    data = word if isinstance(word, bytes) else str(word).encode()
    return b"$%d\r\n%b\r\n" % (len(data), data)


def encode(command: Command) -> bytes:
    return b"*%d\r\n" % len(command) + b"".join(map(bulk, command))


class Client:
    """One connection that speaks RESP2."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection = connection
        self.replies = connection.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.replies.close()
        self.connection.close()

    def call(self, *command: bytes | str | int) -> Any:
        return self.pipeline([command])[0]

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        self.send(commands)
        return [self.receive() for _ in commands]

    def send(self, commands: Iterable[Command]) -> None:
        self.connection.sendall(b"".join(map(encode, commands)))

    def receive(self) -> Any:
        line = self.replies.readline()
        kind, text = line[:1], line[1:-2].decode()
        match kind:
            case b"":
                raise ConnectionError("the server closed the connection")
            case b"-":
                raise ErrorReply(text)
            case b":":
                return int(text)
            case b"$" | b"*" if text == "-1":
                return None
            case b"$":
                return self.replies.read(int(text) + 2)[:-2]
            case b"*":
                return [self.receive() for _ in range(int(text))]
        return text

    def info(self, section: str) -> dict[str, str]:
        return dict(line.split(":", 1) for line in self.call("INFO", section).decode().splitlines() if ":" in line)
