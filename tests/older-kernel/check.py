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
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

REMEDY = "sysctl -w vm.max_map_count="
TIMEOUT_SECONDS = 60
TOO_MANY = 2000


def wait_for(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not holds():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.05)


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def ask(client: socket.socket, command: str) -> bytes:
    """Returns the beginning of the reply, which is empty if the node has closed the connection."""
    try:
        client.sendall(command.encode() + b"\r\n")
        return client.recv(4096)
    except ConnectionError:
        return b""


def is_ready(port: int) -> bool:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}/readyz", timeout=TIMEOUT_SECONDS):
            return True
    except OSError:
        return False


def check_program(command: Callable[[str], list[str | Path]], environment: dict[str, str]) -> None:
    """The program works with as many fibers as fit, and refuses more before it starts any."""
    for fibers, status in (("1000", 0), (str(TOO_MANY), 1)):
        done = subprocess.run(command(fibers), env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
        assert done.returncode == status and (REMEDY in done.stderr) == (status == 1) and "no stack for" not in done.stderr, done


def check_clients(resp: int, http: int, log: Path) -> None:
    """Clients beyond the stacks are refused or closed. The node serves the others, and new ones when those have left."""

    def connect() -> socket.socket:
        return socket.create_connection(("127.0.0.1", resp), TIMEOUT_SECONDS)

    def serves_new_client() -> bool:
        with connect() as client:
            return ask(client, "GET key") == b"$5\r\nvalue\r\n"

    assert REMEDY in log.read_text(), "the node warns at its start that max_connections does not fit"
    with ExitStack() as stack:
        served = []
        while ask(client := stack.enter_context(connect()), "PING") == b"+PONG\r\n":
            served.append(client)
        assert 1000 < len(served) < TOO_MANY, len(served)
        assert stack.enter_context(connect()).recv(4096) == b"-ERR max number of clients reached\r\n"
        wait_for("the refusal in the log", lambda: "new work is refused" in log.read_text())
        # A subscriber needs a second fiber.
        subscribed = [bool(ask(client, "SUBSCRIBE news")) for client in served[1:500]]
        assert any(subscribed) and not all(subscribed), sum(subscribed)
        assert ask(served[0], "SET key value") == b"+OK\r\n"
        assert is_ready(http)
    wait_for("room for a new client", serves_new_client)
    assert "no stack for" not in log.read_text(), "each fiber of the node has got a stack"


def main(kvserver: Path, tools: Path, folder: Path) -> None:
    if int(Path("/proc/sys/vm/max_map_count").read_text()) > 1 << 21:
        print("skipped: vm.max_map_count is too high to use it up")
        return
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    subprocess.run(["cc", "-shared", "-fPIC", "-o", folder / "preload.so", Path(__file__).with_name("preload.c")], check=True)
    environment = {**os.environ, "LD_PRELOAD": str(folder / "preload.so")}
    check_program(lambda fibers: [tools / "examples/million", fibers], environment)

    peer, resp, http = free_ports(3)
    conf, log = folder / "node.conf", folder / "node.log"
    conf.write_text(f"node0ip=127.0.0.1\nnode0port={peer}\nnode0resp=127.0.0.1:{resp}\nnode0http=127.0.0.1:{http}\nworkers=2\n")
    command: list[str | Path] = [kvserver, "--id", "0", "-f", conf, "--data", folder / "data"]
    with log.open("w") as output, subprocess.Popen(command, env=environment, stdout=output, stderr=output) as node:
        try:
            wait_for("the node to be ready", lambda: node.poll() is not None or is_ready(http))
            check_clients(resp, http, log)
            check_program(lambda fibers: [tools / "fiber_stress_test", conf, "2", fibers, "1", "--verify", "--timeout", "50"], environment)
            node.terminate()
            assert node.wait(TIMEOUT_SECONDS) == 0
        except BaseException:
            node.kill()
            print(log.read_text()[-4000:])
            raise
    print("older-kernel: ok")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(sys.argv[1]), Path(sys.argv[2]), Path(temporary))
