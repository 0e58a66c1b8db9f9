#!/usr/bin/env python3
"""Runs the example `million`, fiber_stress_test and a node where the kernel has room for about 1,400 stacks.

Usage: check.py KVSERVER TOOLS, where TOOLS is the directory with fiber_stress_test and the examples.
"""

import os
import resource
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "bench"))

from harness.launcher import Address, Nodes, tail

REMEDY = "sysctl -w vm.max_map_count="
TIMEOUT_SECONDS = 60
TOO_MANY = 2000


def ask(client: socket.socket, command: str) -> bytes:
    """Returns the beginning of the reply, which is empty if the node has closed the connection."""
    try:
        client.sendall(command.encode() + b"\r\n")
        return client.recv(4096)
    except ConnectionError:
        return b""


def check_program(command: Callable[[str], list[str | Path]], environment: dict[str, str]) -> None:
    """The program works with as many fibers as fit, and refuses more before it starts any."""
    for fibers, status in (("1000", 0), (str(TOO_MANY), 1)):
        done = subprocess.run(command(fibers), env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        assert done.returncode == status and (REMEDY in done.stderr) == (status == 1) and "no stack for" not in done.stderr, done


def check_clients(node: Nodes) -> None:
    """Clients beyond the stacks are refused or closed. The node serves the others, and new ones when those have left."""

    def connect() -> socket.socket:
        return socket.create_connection(("127.0.0.1", node.addresses[0].resp), TIMEOUT_SECONDS)

    def serves_new_client() -> bool:
        with connect() as client:
            return ask(client, "GET key") == b"$5\r\nvalue\r\n"

    assert REMEDY in node.log(0).read_text(), "the node warns at its start that max_connections does not fit"
    with ExitStack() as stack:
        served = []
        while ask(client := stack.enter_context(connect()), "PING") == b"+PONG\r\n":
            served.append(client)
        assert 1000 < len(served) < TOO_MANY, len(served)
        assert stack.enter_context(connect()).recv(4096) == b"-ERR max number of clients reached\r\n"
        node.wait("the refusal in the log", lambda: "new work is refused" in node.log(0).read_text(), TIMEOUT_SECONDS, retried=())
        # A subscriber needs a second fiber.
        subscribed = [bool(ask(client, "SUBSCRIBE news")) for client in served[1:500]]
        assert any(subscribed) and not all(subscribed), sum(subscribed)
        assert ask(served[0], "SET key value") == b"+OK\r\n"
        assert node.is_ready(0)
    node.wait("room for a new client", serves_new_client, TIMEOUT_SECONDS, retried=())
    assert "no stack for" not in node.log(0).read_text(), "each fiber of the node has got a stack"


def main(kvserver: Path, tools: Path, folder: Path) -> None:
    if int(Path("/proc/sys/vm/max_map_count").read_text()) > 1 << 21:
        print("skipped: vm.max_map_count is too high to use it up")
        return
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", folder / "preload.so", Path(__file__).with_name("preload.c")], check=True)
    environment = {**os.environ, "LD_PRELOAD": str(folder / "preload.so")}
    check_program(lambda fibers: [tools / "examples/million", fibers], environment)

    with Nodes(kvserver, folder, {0: Address.free()}, {"workers": 2}) as node:
        node.start(env=environment)
        try:
            node.wait("the node to be ready", lambda: node.is_ready(0), TIMEOUT_SECONDS)
            check_clients(node)
            stress = tools / "fiber_stress_test"
            check_program(lambda fibers: [stress, node.conf, "2", fibers, "1", "--verify", "--timeout", "50"], environment)
            node.stop()
        except BaseException:
            print(tail(node.log(0), 30))
            raise
    print("older-kernel: ok")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(sys.argv[1]), Path(sys.argv[2]), Path(temporary))
