"""The processes of the tests of migration and of the archive, and a client that shows replies as they are."""

import contextlib
import itertools
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

from harness import launcher, programs
from harness.launcher import Address, Nodes, Process, kill, settings_of, stop

__all__ = ["HOST", "PORTS", "TIMEOUT", "Client", "Machine", "Moon", "Redis", "Refused", "Sentinel", "kill", "passes", "programs", "stop", "wait"]

# The longest wait for any state, in seconds.
TIMEOUT = 60

HOST = launcher.OWN_LOOPBACK
PORTS = itertools.count(11_000, 40)


class Refused(Exception):
    """An error reply."""


class Client:
    def __init__(self, port: int, password: str = "", host: str = HOST, ca: str = "") -> None:
        self.socket = socket.create_connection((host, port), timeout=TIMEOUT)
        if ca:
            self.socket = ssl.create_default_context(cafile=ca).wrap_socket(self.socket, server_hostname=host)
        self.input = self.socket.makefile("rb")
        if password:
            self("AUTH", password)

    def __call__(self, *words: object) -> Any:
        [reply] = self.pipeline([words])
        if isinstance(reply, Refused):
            raise reply
        return reply

    def pipeline(self, commands: list[Any]) -> list[Any]:
        parts = []
        for words in commands:
            parts.append(b"*%d\r\n" % len(words))
            parts += [b"$%d\r\n%s\r\n" % (len(word), word) for word in (str(word).encode("latin-1") for word in words)]
        self.socket.sendall(b"".join(parts))
        return [self.reply() for _ in commands]

    def reply(self) -> Any:
        line = self.input.readline().decode("latin-1")
        if not line:
            raise ConnectionResetError
        kind, text = line[0], line[1:-2]
        if kind in "$*" and text == "-1":
            return None
        if kind == "$":
            return self.input.read(int(text) + 2)[:-2].decode("latin-1")
        if kind == "*":
            return [self.reply() for _ in range(int(text))]
        return {"+": str, "-": Refused, ":": int}[kind](text)

    def info(self, name: str) -> str:
        fields = (line.partition(":") for line in self("INFO", "everything").splitlines())
        return next((value for own, _, value in fields if own == name), "")


def wait(what: str, look: Callable[[], Any], seconds: int = TIMEOUT) -> Any:
    """Returns the first true result of `look`. Until then, a server may be down or refuse commands."""
    return launcher.wait(what, look, seconds, retried=(OSError, Refused, AssertionError, launcher.Timeout))


class Machine(contextlib.ExitStack):
    """A directory, and the processes that are killed when the test ends."""

    def __init__(self, kvserver: str, directory: str) -> None:
        super().__init__()
        self.kvserver, self.directory = kvserver, Path(directory)

    def start(self, name: str, *command: object) -> Process:
        process = launcher.spawn(command, self.directory / f"{name}.log", cwd=self.directory)
        self.callback(kill, process)
        return process

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text(errors="replace")


class Redis:
    """A real Redis or Valkey, which keeps nothing on disk."""

    def __init__(self, machine: Machine, program: str, *flags: object, password: str = "", has_file: bool = True) -> None:
        self.machine, self.port, self.password = machine, next(PORTS), password
        self.url = f"redis://{HOST}:{self.port}"
        self.directory = machine.directory / str(self.port)
        self.directory.mkdir()
        self.file = self.directory / "redis.conf"
        self.file.touch()
        self.command = [program, *[self.file] * has_file, "--bind", HOST, "--bind-source-addr", HOST, "--port", self.port, "--dir", self.directory]
        self.command += ["--protected-mode", "no", "--save", "", "--repl-diskless-sync-delay", 0, "--repl-backlog-size", "64mb"]
        self.command += ["--requirepass", password, *flags]
        self.start()

    def start(self) -> None:
        self.process = self.machine.start(f"redis-{self.port}", *self.command)
        wait("Redis starts", lambda: self.client()("PING"))

    def client(self) -> Client:
        return Client(self.port, self.password)


class Sentinel:
    """A Sentinel of Redis that watches a master under the name `main`."""

    def __init__(self, machine: Machine, program: str, master: Redis, *lines: str, password: str = "") -> None:
        self.port, self.password = next(PORTS), password
        self.url = f"redis://{HOST}:{self.port}"
        conf = machine.directory / f"sentinel-{self.port}.conf"
        first = [f"bind {HOST}", f"port {self.port}", f"sentinel announce-ip {HOST}", f"sentinel monitor main {HOST} {master.port} 1"]
        conf.write_text("\n".join([*first, f'requirepass "{password}"', *lines, ""]))
        self.process = machine.start(f"sentinel-{self.port}", program, conf, "--sentinel")
        wait("the Sentinel starts", self.master)

    def __call__(self, *words: object) -> Any:
        return Client(self.port, self.password)("SENTINEL", *words)

    def master(self) -> dict[str, str]:
        fields = self("MASTER", "main")
        return dict(zip(fields[::2], fields[1::2], strict=True))


class Moon(Nodes):
    """The nodes of one cluster. With `shards`, each shard has one node."""

    def __init__(self, machine: Machine, nodes: int = 1, shards: int = 0, password: str = "", settings: str = "") -> None:
        self.machine, self.password, first = machine, password, next(PORTS)
        self.ports = [first + 10 + id for id in range(nodes)]
        addresses = {id: Address(first + id, port, ip=HOST) for id, port in enumerate(self.ports)}
        lines = [f"password={password}" if password else "", "strict_ports=on", "cluster_port_offset=10", "protected_mode=off", settings]
        # The random writes and the comparisons use keys of several slots.
        lines += ["split_requests=on"] if shards else []
        folder = machine.directory / str(first)
        folder.mkdir()
        super().__init__(Path(machine.kvserver), folder, addresses, settings_of(*lines))
        machine.enter_context(self)
        if shards:
            machine.enter_context(self.supervised("--shards", shards, cwd=machine.directory))
        else:
            self.start(cwd=machine.directory)
        for id in range(nodes):
            # A refused command would count against the verdict.
            wait("a leader", lambda: self.client(id).info("raft_leader_id").isdigit())  # noqa: B023
            wait("Moon starts", lambda: self.client(id)("DBSIZE") == 0)  # noqa: B023

    def log(self, id: int) -> Path:
        """Returns the log of a node. It is beside the other logs of the machine, which a failed test prints."""
        return self.machine.directory / f"node-{self.ports[id]}.log"

    def client(self, id: int = 0) -> Client:
        return Client(self.ports[id], self.password)

    def leader(self) -> int:
        return int(wait("a leader", lambda: self.client().info("raft_leader_id").replace("none", "")))

    def restart(self, id: int) -> None:
        if id in self.processes:
            self.kill(id)
        self.start(id, cwd=self.machine.directory)
        wait("the node serves again", lambda: self.client(id)("EXISTS", "any") == 0)

    def kvctl(self, *words: object, fails: bool = False) -> str:
        done = subprocess.run(self.ctl_command(*words), capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert bool(done.returncode) == fails, f"kvctl {words}: {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr if fails else done.stdout

    def follow(self, *words: object) -> Process:
        """Starts `kvctl import --follow`, and returns its process when it has caught up."""
        name = f"follow-{next(PORTS)}"
        process = self.machine.start(name, *self.ctl_command("import", "--follow", *words))
        wait("kvctl catches up", lambda: "ready for --take-over" in self.machine.log(name) or process.poll() is not None)
        assert process.poll() is None, self.machine.log(name)
        return process


def passes(name: str, test: Callable[[Machine, Any], None], kvserver: str, server: object) -> bool:
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="moon-test-") as directory, Machine(kvserver, directory) as machine:
        try:
            test(machine, server)
        except Exception as error:  # noqa: BLE001
            traceback.print_exc()
            for log in sorted(machine.directory.glob("*.log")):
                print(f"--- end of {log.name}", *machine.log(log.stem).splitlines()[-8:], sep="\n")
            line = traceback.extract_tb(error.__traceback__)[1].lineno
            print(f"{name}: FAILED at line {line}: {error!r}", flush=True)
            return False
    print(f"{name}: ok, {time.monotonic() - began:.0f} s", flush=True)
    return True
