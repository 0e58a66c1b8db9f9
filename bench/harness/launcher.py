"""Starts the nodes of every benchmark and test in Python: their ports, their configuration file, their processes and their logs."""

import collections
import contextlib
import http.client
import ipaddress
import itertools
import json
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from harness import Failure, programs

Process = subprocess.Popen[bytes]

# How long a server may take to start, to stop or to answer, in seconds.
PATIENCE = 120
LOOPBACK = "127.0.0.1"
# No other process uses this loopback address, so its ports need no search.
OWN_LOOPBACK = f"127.78.{os.getpid() >> 8 & 255}.{os.getpid() & 255}"
# The errors of a server that is down or not ready.
NOT_READY = (Failure, OSError, ValueError, http.client.HTTPException)


def port_range(first: int, end: int) -> Iterator[int]:
    """Yields the ports of a range again and again. Processes that start together begin at different ports."""
    return itertools.islice(itertools.cycle(range(first, end)), os.getpid() * 200 % (end - first), None)


# These ports are below those that Linux gives to outgoing connections.
PORTS = port_range(24_000, 32_000)
# A node binds its ports some time after they are chosen. Meanwhile, an abstract socket keeps other scripts from choosing each of them.
RESERVATIONS: collections.deque[socket.socket] = collections.deque(maxlen=200)


def is_free(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.bind((LOOPBACK, port))
        return True
    return False


def free_port(candidates: Iterator[int] = PORTS) -> int:
    for port in itertools.islice(candidates, 10_000):
        with contextlib.suppress(OSError):
            reservation = socket.create_server(f"\0moon-port-{port}", family=socket.AF_UNIX)
            if is_free(port):
                RESERVATIONS.append(reservation)
                return port
    raise Failure("no port is free")


def spawn(command: Iterable[object], log: Path, stdin: int = subprocess.DEVNULL, **options: Any) -> Process:
    """Starts a program whose output is appended to `log`. The options are those of `Popen`."""
    with log.open("ab") as file:
        return subprocess.Popen([str(word) for word in command], stdin=stdin, stdout=file, stderr=file, **options)


def kill(process: Process) -> None:
    process.kill()
    process.wait()


def stop(process: Process) -> None:
    """Shuts a process down gracefully, and kills it if that takes too long."""
    process.terminate()
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(PATIENCE)
    kill(process)


def tail(log: Path, lines: int = 10) -> str:
    return "\n".join(log.read_text(errors="replace").splitlines()[-lines:])


class Timeout(Failure):
    """A state was not reached in time."""


def wait(
    what: str,
    look: Callable[[], Any],
    seconds: float = PATIENCE,
    retried: tuple[type[Exception], ...] = (),
    check: Callable[[], None] = lambda: None,
) -> Any:
    """Calls `look` until it returns a true value, and returns that value.

    An error of `look` ends the wait unless it is in `retried`. `check` runs before each call, and any error of `check` ends the wait.
    """
    began, last_error = time.monotonic(), ""
    while time.monotonic() < began + seconds:
        check()
        try:
            if found := look():
                return found
            last_error = ""
        except retried as error:
            last_error = f": {error!r}"
        # A long wait takes little CPU time, and ends at most 1 % late.
        time.sleep(max(0.02, (time.monotonic() - began) / 100))
    raise Timeout(f"timed out after {seconds:.0f} s, waiting for {what}{last_error}")


def request(connection: socket.socket, path: str, method: str = "GET") -> tuple[int, str]:
    """Sends one HTTP request, closes the connection, and returns the status and the body."""
    with contextlib.closing(http.client.HTTPConnection(*connection.getpeername())) as client:
        client.sock = connection
        client.request(method, path)
        response = client.getresponse()
        return response.status, response.read().decode()


def settings_of(*texts: str) -> dict[str, object]:
    """Reads lines of the form KEY=VALUE. The last line of a key wins."""
    return dict(line.partition("=")[::2] for text in texts for line in text.splitlines() if line)


@dataclass
class Address:
    """The ports of one node. An `http` of 0 means that the node has no HTTP port."""

    peer: int
    resp: int
    http: int = 0
    ip: str = LOOPBACK
    # The address of the Redis and HTTP ports, if it differs from `ip`.
    client_ip: str = ""

    @classmethod
    def free(cls, ip: str = LOOPBACK, client_ip: str = "") -> Self:
        return cls(free_port(), free_port(), free_port(), ip, client_ip)

    def settings(self, id: int) -> dict[str, object]:
        host = f"{self.client_ip}:" if self.client_ip else ""
        keys: dict[str, object] = {f"node{id}ip": self.ip, f"node{id}port": self.peer, f"node{id}resp": f"{host}{self.resp}"}
        return keys | ({f"node{id}http": f"{host}{self.http}"} if self.http else {})


class Nodes(contextlib.AbstractContextManager["Nodes"]):
    """The nodes of one cluster, by their IDs. `folder` gets the configuration file and the logs. `__exit__` kills the nodes that still run."""

    def __init__(
        self, program: Path, folder: Path, addresses: Mapping[int, Address], settings: Mapping[str, object], data: Path | None = None
    ) -> None:
        self.program = program
        self.folder = folder
        self.addresses = dict(addresses)
        self.settings = dict(settings)
        self.data = (data or folder / "data").absolute()
        self.conf = folder / "cluster.conf"
        # The nodes that should be running.
        self.processes: dict[int, Process] = {}
        self.write_conf()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def write_conf(self, *further_lines: str) -> None:
        # Without a password, a node refuses the peers of other machines unless protected mode is off.
        is_local = all(ipaddress.ip_address(address.ip).is_loopback for address in self.addresses.values())
        settings: dict[str, object] = {} if is_local else {"protected_mode": "off"}
        settings |= self.settings | settings_of(*further_lines)
        # kvctl finds the cluster secret of the nodes in the data directory that this file names.
        settings["data"] = self.data
        for id, address in self.addresses.items():
            settings |= address.settings(id)
        self.conf.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def command(self, id: int) -> list[object]:
        return [self.program, "--id", id, "-f", self.conf]

    def log(self, id: int) -> Path:
        return self.folder / f"node-{id}.log"

    def start(self, *ids: int, flags: Sequence[object] = (), tool: Sequence[object] = (), **options: Any) -> None:
        """Starts these nodes, or all. `tool` is a command that runs the node, such as valgrind. The options are those of `spawn`."""
        for id in ids or self.addresses:
            self.processes[id] = spawn([*tool, *self.command(id), *flags], self.log(id), **options)

    @contextlib.contextmanager
    def supervised(self, *flags: object, **options: Any) -> Iterator[Process]:
        """Runs all nodes under `kvserver cluster`, whose log is that of node 0. Returns when the cluster serves."""
        self.processes[0] = supervisor = spawn([self.program, "cluster", "-f", self.conf, *flags], self.log(0), **options)
        try:
            self.wait("the start of the cluster", lambda: "Ctrl-C stops all nodes" in self.log(0).read_text())
            yield supervisor
        finally:
            self.processes.clear()
            stop(supervisor)

    def take(self, ids: Sequence[int]) -> dict[int, Process]:
        """Returns the processes of these nodes, or of all, and expects them to end."""
        return {id: self.processes.pop(id) for id in ids or list(self.processes)}

    def kill(self, *ids: int) -> None:
        """Sends SIGKILL to these nodes, or to all, at the same time."""
        processes = self.take(ids).values()
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def stop(self, *ids: int) -> None:
        """Shuts these nodes, or all, down at the same time. Fails unless each exits with 0."""
        processes = self.take(ids)
        for process in processes.values():
            process.terminate()
        try:
            for id, process in processes.items():
                if status := process.wait(PATIENCE):
                    raise Failure(f"node {id} has exited with {status} after SIGTERM:\n{tail(self.log(id))}")
        finally:
            for process in processes.values():
                kill(process)

    def check_running(self) -> None:
        for id, process in list(self.processes.items()):
            if process.poll() is not None:
                raise Failure(f"node {id} has exited with {process.returncode}:\n{tail(self.log(id))}")

    def wait(self, what: str, look: Callable[[], Any], seconds: float = PATIENCE, retried: tuple[type[Exception], ...] = NOT_READY) -> Any:
        """Calls `look` until it returns a true value, and returns that value. Fails at once if a node exits."""
        return wait(what, look, seconds, retried, self.check_running)

    def get(self, id: int, path: str, method: str = "GET", timeout: float = 10) -> tuple[int, str]:
        address = self.addresses[id]
        return request(socket.create_connection((address.client_ip or address.ip, address.http), timeout), path, method)

    def is_ready(self, id: int) -> bool:
        with contextlib.suppress(*NOT_READY):
            return self.get(id, "/readyz")[0] == 200
        return False

    def status(self, id: int) -> dict[str, Any]:
        return json.loads(self.get(id, "/status")[1])

    def leader(self) -> int | None:
        """Returns the leader on which all nodes agree, or None."""
        with contextlib.suppress(*NOT_READY):
            leaders = {self.status(id)["leader_id"] for id in self.addresses}
            return leaders.pop() if len(leaders) == 1 else None
        return None

    def ctl_command(self, *words: object) -> list[str]:
        return [str(word) for word in (self.program, "ctl", "-f", self.conf, *words)]

    def ctl(self, *words: object, timeout: float = 2 * PATIENCE) -> str:
        """Runs kvctl, and returns what it prints."""
        return programs.output(*self.ctl_command(*words), timeout=timeout)
