"""The two servers of a sweep: how they start, how requests reach them, and what they count."""

import contextlib
import dataclasses
import math
import re
import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

from harness import Failure, programs, usage
from harness.launcher import free_port
from harness.resp import ErrorReply, encode
from harness.script import Session
from harness.servers import PATIENCE, Kvserver, Redis, Server
from harness.sweep.rows import PASSWORD, USER
from harness.sweep.scripts import LIBRARY, SCRIPTS

PIPELINES = 4
# The reply to this request marks the end of a batch.
LAST_REQUEST = encode(["ECHO", "the end"])
LAST_REPLY = b"the end\r\n"
# Replies are searched and not parsed, because a parser in Python would let the server wait. No value of the rows looks like this.
ERROR = re.compile(rb"\r\n-([A-Z]{3}[^\r]*)(?=\r\n)")
# An error or a marker may begin in the previous read, by at most so many bytes.
OVERLAP_BYTES = 1024
READ_BYTES = 1 << 18
# A server is idle if it takes less CPU time than this share of a pause. After the last pause, it is measured as it is.
IDLE_SHARE = 0.04
PAUSE_S = 0.015
MOST_PAUSES = 200


@dataclasses.dataclass(frozen=True)
class Contestant:
    """The program of one side. A build of kvserver has a title, and Redis has none."""

    program: Path
    title: str = ""

    @property
    def is_redis(self) -> bool:
        return not self.title


class Certificate:
    """A self-signed certificate for 127.0.0.1, and the context of a client that trusts it."""

    def __init__(self, directory: Path) -> None:
        self.file, self.key = directory / "cert.pem", directory / "key.pem"
        programs.output(
            programs.installed("openssl", "openssl"),
            *("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=node"),
            *("-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE", "-keyout", self.key, "-out", self.file),
        )
        self.context = ssl.create_default_context(cafile=self.file)
        # The strict checks of Python 3.13 demand a CA.
        self.context.verify_flags = ssl.VERIFY_DEFAULT


class CpuClock:
    """Measures the CPU time of a server from now on, without snapshots. Those fall on rows by chance."""

    def __init__(self, side: Side) -> None:
        self.cpu_time = usage.CpuTime(side.node.pid)

    def seconds(self) -> float:
        return sum(seconds for name, seconds in self.cpu_time.elapsed().items() if "snapshot" not in name and name != usage.ENDED)


class Side(contextlib.ExitStack):
    """A running server with the scripts and the user of the rows. Its connections for pipelines belong to the current scene."""

    def __init__(self, session: Session, contestant: Contestant, certificate: Certificate | None) -> None:
        super().__init__()
        self.certificate = certificate
        self.tls_port = free_port()
        self.server = self.redis(session, contestant) if contestant.is_redis else self.kvserver(session, contestant)
        self.title = self.server.title
        self.pipelines: list[socket.socket] = []
        # The clients of the scene, apart from the pipelines.
        self.others: list[socket.socket] = []

    def kvserver(self, session: Session, contestant: Contestant) -> Server:
        # A busy machine must not make a request time out.
        settings = ["request_timeout_ms=60000", f"workers={session.options.workers}"]
        if self.certificate:
            settings += [f"resp_tls_port={self.tls_port}", "resp_tls_clients=no"]
            settings += [f"resp_tls_cert={self.certificate.file}", f"resp_tls_key={self.certificate.key}"]
        return Kvserver(session, 1, *settings, title=contestant.title, program=contestant.program)

    def redis(self, session: Session, contestant: Contestant) -> Server:
        # A rewrite would shorten the log that `logged_bytes` measures.
        arguments: list[object] = ["--auto-aof-rewrite-percentage", 0]
        if self.certificate:
            arguments += ["--tls-port", self.tls_port, "--tls-auth-clients", "no"]
            arguments += ["--tls-cert-file", self.certificate.file, "--tls-key-file", self.certificate.key]
        return Redis(session, "Redis", contestant.program, arguments=arguments)

    def start(self) -> None:
        self.node = self.enter_context(self.server).leader()
        self.control = self.enter_context(self.node.client())
        self.callback(self.disconnect)
        self.control.pipeline([["SCRIPT", "LOAD", source] for source in SCRIPTS.values()])
        self.control.call("FUNCTION", "LOAD", LIBRARY)
        self.control.call("ACL", "SETUSER", USER, "on", f">{PASSWORD}", "~*", "&*", "+@all")

    def connect(self, has_tls: bool = False) -> socket.socket:
        connection = self.node.site.connect(self.tls_port if has_tls else self.node.port, PATIENCE)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if not has_tls:
            return connection
        assert self.certificate, "a side with a TLS row has a certificate"
        return self.certificate.context.wrap_socket(connection, server_hostname="127.0.0.1")

    def disconnect(self) -> None:
        for connection in self.pipelines + self.others:
            connection.close()
        self.pipelines, self.others = [], []

    def reset(self, events: str = "") -> None:
        """Removes the data and the clients of the previous scene."""
        self.disconnect()
        self.control.call("CONFIG", "SET", "notify-keyspace-events", events)
        self.control.call("FLUSHALL")

    def open_pipelines(self) -> None:
        """Also waits until the server has accepted them, so that no row pays for that."""
        self.pipelines = [self.connect() for _ in range(PIPELINES)]
        self.send([encode(["PING"])] * PIPELINES)

    def send(self, requests: list[bytes], width: int = PIPELINES, expected_error: bytes = b"") -> None:
        """Divides the requests among at most `width` pipelines, and waits for all replies."""
        share = math.ceil(len(requests) / width)
        used = self.pipelines[: math.ceil(len(requests) / share)]
        for number, pipeline in enumerate(used):
            pipeline.sendall(b"".join(requests[number * share : (number + 1) * share]) + LAST_REQUEST)
        self.receive(used, expected_error=expected_error)

    def receive(self, connections: list[socket.socket], end: bytes = LAST_REPLY, expected_error: bytes = b"") -> None:
        """Reads each connection up to `end`. Only then raises the first unexpected error, so that the next row finds no old replies."""
        errors = [error for connection in connections for error in errors_until(connection, end)]
        for error in errors:
            if error.split()[0] != expected_error:
                raise ErrorReply(f"{self.title} replied {error.decode(errors='replace')[:200]}")

    def drain_others(self) -> None:
        """Discards the messages that the other clients have got. Their sockets must not block."""
        for connection in self.others:
            with contextlib.suppress(BlockingIOError):
                while connection.recv(READ_BYTES):
                    pass
                raise Failure(f"{self.title} has closed the connection of another client")

    def settle(self) -> None:
        """Waits until the server is idle. A run takes only milliseconds, so this is stricter than `Server.settle`."""
        for _ in range(MOST_PAUSES):
            clock = CpuClock(self)
            time.sleep(PAUSE_S)
            if clock.seconds() < IDLE_SHARE * PAUSE_S:
                return

    def memory_bytes(self) -> int:
        """Closes the connections of the scene first, because the size of their buffers varies."""
        self.disconnect()
        self.settle()
        memory = self.control.info("memory")
        return int(memory["used_memory"]) - int(memory["mem_not_counted_for_evict"])

    def logged_bytes(self) -> float:
        if isinstance(self.server, Kvserver):
            return self.node.metric("kv_wal_written_bytes_total")
        return int(self.control.info("persistence")["aof_current_size"])


def errors_until(connection: socket.socket, end: bytes) -> Iterator[bytes]:
    """Reads replies until `end` has arrived, and yields the errors among them. An error may be yielded twice."""
    window = b"\r\n"
    while True:
        received = connection.recv(READ_BYTES)
        if not received:
            raise ConnectionError("the server closed the connection")
        overlap = window[-OVERLAP_BYTES:]
        window = overlap + received
        yield from set(ERROR.findall(window))
        if window.find(end, max(0, len(overlap) - len(end) + 1)) >= 0:
            return
