#!/usr/bin/env python3
"""Runs applications and clients of others, unmodified, while the leader of three nodes is killed twice.

    run.py KVSERVER COMMAND...

Each COMMAND runs some applications, see `steps.py`. It gets two environment variables: REDIS_URL is the address of
a load balancer before the nodes, NODES are the addresses of the nodes for cluster and Sentinel clients.

The commands print `NAME STEPS` whenever an application has done a step. A leader is killed when all applications are at
work, and the next one when all have gone on. Then the commands are told to compare what is stored with what was
acknowledged.
"""

import contextlib
import os
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

from harness.launcher import Address, Nodes, Timeout, tail, wait

PATIENCE = 90
FAILOVERS = 2
# Each application does this many steps between two events.
STEPS = 5


class Cluster(Nodes):
    """Three nodes without `strict_ports`, which shows that cluster and Sentinel clients work at the Redis port."""

    def __init__(self, program: Path, folder: Path) -> None:
        # Client-side caching of redis-py refuses a server with any other name.
        super().__init__(program, folder, {id: Address.free() for id in range(3)}, {"hello_server": "redis"})
        # The load balancer sends connections to these nodes.
        self.ready: set[int] = set()

    def start_and_wait(self, *ids: int) -> None:
        self.start(*ids)
        self.wait("three ready nodes", lambda: len(self.ready_nodes()) == 3, PATIENCE)

    def ready_nodes(self) -> set[int]:
        self.ready = set(filter(self.is_ready, self.addresses))
        return self.ready

    def kill_leader(self) -> int:
        leader, *_ = self.wait("a leader", lambda: [id for id in self.addresses if self.status(id)["role"] == "leader"], PATIENCE)
        self.ready.discard(leader)
        self.kill(leader)
        return leader


class Balancer:
    """Gives each connection to one of the nodes that are ready, as a Service of Kubernetes does."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        turn = 0
        while True:
            client, _ = self.listener.accept()
            turn += 1
            ready = sorted(self.cluster.ready)
            try:
                node = socket.create_connection(("127.0.0.1", self.cluster.addresses[ready[turn % len(ready)]].resp))
            except (OSError, ZeroDivisionError):
                client.close()
                continue
            for end in (client, node):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for source, target in ((client, node), (node, client)):
                threading.Thread(target=self.copy, args=(source, target), daemon=True).start()

    @staticmethod
    def copy(source: socket.socket, target: socket.socket) -> None:
        try:
            while data := source.recv(65536):
                target.sendall(data)
        except OSError:
            pass
        for end in (source, target):
            try:
                end.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass


class Applications:
    """The commands, and how many steps each of their applications has done."""

    def __init__(self, commands: Sequence[str], environment: Mapping[str, str]) -> None:
        self.steps: dict[str, int] = {}
        self.started: set[subprocess.Popen[str]] = set()
        self.commands = [
            # Each command has a process group, so that `kill` also reaches its workers.
            subprocess.Popen(
                shlex.split(command), env=environment, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
            )
            for command in commands
        ]
        self.readers = [threading.Thread(target=self.read, args=(command,)) for command in self.commands]
        for reader in self.readers:
            reader.start()

    def read(self, command: subprocess.Popen[str]) -> None:
        for line in command.stdout or ():
            name, _, steps = line.rstrip().rpartition(" ")
            if name and steps.isdigit():
                self.steps[name] = int(steps)
                self.started.add(command)
            else:
                print(line, end="", flush=True)

    def wait_until_started(self) -> None:
        wait("the first step of each command", lambda: len(self.started) == len(self.commands), PATIENCE)

    def go_on(self) -> None:
        """Waits until every application has done some more steps."""
        before = dict(self.steps)

        def look() -> bool:
            if any(command.poll() is not None for command in self.commands):
                raise RuntimeError("a command has ended early")
            # The steps are copied, because the readers add names meanwhile.
            return bool(self.steps) and all(now >= before.get(name, 0) + STEPS for name, now in dict(self.steps).items())

        try:
            wait("progress", look, PATIENCE)
        except Timeout:
            stuck = [name for name, now in self.steps.items() if now < before.get(name, 0) + STEPS]
            raise Timeout(f"no progress within {PATIENCE} s: {', '.join(stuck)}") from None

    def end(self) -> bool:
        """Tells the commands to compare what is stored with what was acknowledged. Returns whether all of them pass."""
        for command in self.commands:
            assert command.stdin
            command.stdin.close()
        codes = [command.wait(PATIENCE) for command in self.commands]
        for reader in self.readers:
            reader.join()
        return not any(codes)

    def kill(self) -> None:
        for command in self.commands:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(command.pid, signal.SIGKILL)


def fail_over(cluster: Cluster, commands: Sequence[str]) -> bool:
    """Kills leaders while the commands run. Returns whether all commands pass."""
    cluster.start_and_wait()
    nodes = ",".join(f"127.0.0.1:{address.resp}" for address in cluster.addresses.values())
    url = f"redis://127.0.0.1:{Balancer(cluster).port}/0"
    applications = Applications(commands, {**os.environ, "REDIS_URL": url, "NODES": nodes})
    try:
        applications.wait_until_started()
        applications.go_on()
        for _ in range(FAILOVERS):
            killed = cluster.kill_leader()
            started = time.monotonic()
            applications.go_on()
            print(f"node {killed}, the leader, killed; all applications went on within {time.monotonic() - started:.1f} s")
            cluster.start_and_wait(killed)
        applications.go_on()
        return applications.end()
    finally:
        applications.kill()


def main(program: str, *commands: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    has_passed = False
    with tempfile.TemporaryDirectory(prefix="applications-") as folder, Cluster(Path(program), Path(folder)) as cluster:
        try:
            has_passed = fail_over(cluster, commands)
        finally:
            for log in [] if has_passed else sorted(cluster.folder.glob("*.log")):
                print(f"--- end of {log.name}", tail(log, 15), sep="\n")
    sys.exit(0 if has_passed else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
