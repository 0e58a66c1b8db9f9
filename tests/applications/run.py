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
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

PATIENCE = 90
FAILOVERS = 2
# Steps that each application does between two events.
STEPS = 5


def free_ports(count):
    """Ports below those that the system gives to connections."""
    found, port = [], 12_000 + os.getpid() % 1000 * 20
    while len(found) < count:
        port += 1
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
                found.append(port)
            except OSError:
                pass
    return found


def wait(what, look):
    end = time.monotonic() + PATIENCE
    while time.monotonic() < end:
        found = look()
        if found is not None and found is not False:
            return found
        time.sleep(0.02)
    raise TimeoutError(f"no {what} within {PATIENCE} s")


class Cluster:
    """Three nodes with a configuration file of release 0.4.0.

    The file must not get `strict_ports`: it shows that cluster and Sentinel clients keep working at the Redis port.
    """

    def __init__(self, program, directory):
        self.program, self.directory = program, directory
        ports = free_ports(9)
        self.resp, self.http = ports[3:6], ports[6:9]
        self.conf = os.path.join(directory, "kv.conf")
        with open(self.conf, "w") as conf:
            # Client-side caching of redis-py refuses any other name.
            conf.write("hello_server=redis\n")
            for node in range(3):
                conf.write(f"node{node}ip=127.0.0.1\nnode{node}port={ports[node]}\n")
                conf.write(f"node{node}resp={self.resp[node]}\nnode{node}http={self.http[node]}\n")
        self.nodes = [None] * 3
        self.ready = set()
        for node in range(3):
            self.start(node)
        wait("leader", lambda: len(self.ready_nodes()) == 3)

    def start(self, node):
        command = [self.program, "--id", str(node), "-f", self.conf, "--data", f"{self.directory}/data"]
        with open(f"{self.directory}/node{node}.log", "ab") as log:
            self.nodes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def ask(self, node, page):
        try:
            return urllib.request.urlopen(f"http://127.0.0.1:{self.http[node]}{page}", timeout=1).read()
        except OSError:
            return None

    def ready_nodes(self):
        self.ready = {node for node in range(3) if self.ask(node, "/readyz")}
        return self.ready

    def leader(self):
        def look():
            for node in range(3):
                status = self.ask(node, "/status")
                if status and json.loads(status)["role"] == "leader":
                    return [node]
        return wait("leader", look)[0]

    def kill_leader(self):
        leader = self.leader()
        self.ready.discard(leader)
        self.nodes[leader].kill()
        self.nodes[leader].wait()
        return leader

    def restart(self, node):
        self.start(node)
        wait("restarted node", lambda: len(self.ready_nodes()) == 3)

    def stop(self):
        for node in self.nodes:
            if node:
                node.kill()
                node.wait()


class Balancer:
    """Gives each connection to one of the nodes that are ready, as a Service of Kubernetes does."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        turn = 0
        while True:
            client, _ = self.listener.accept()
            turn += 1
            ready = sorted(self.cluster.ready)
            try:
                node = socket.create_connection(("127.0.0.1", self.cluster.resp[ready[turn % len(ready)]]))
            except (OSError, ZeroDivisionError):
                client.close()
                continue
            for end in (client, node):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for source, target in ((client, node), (node, client)):
                threading.Thread(target=self.copy, args=(source, target), daemon=True).start()

    @staticmethod
    def copy(source, target):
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

    def __init__(self, commands, environment):
        self.steps = {}
        self.started = set()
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

    def read(self, command):
        for line in command.stdout:
            name, _, steps = line.rstrip().rpartition(" ")
            if name and steps.isdigit():
                self.steps[name] = int(steps)
                self.started.add(command)
            else:
                print(line, end="", flush=True)

    def go_on(self):
        """Waits until every application has done some more steps."""
        before = dict(self.steps)

        def look():
            if any(command.poll() is not None for command in self.commands):
                raise RuntimeError("a command has ended early")
            # A copy, because the readers add names.
            return bool(self.steps) and all(now >= before.get(name, 0) + STEPS for name, now in dict(self.steps).items())

        try:
            wait("progress", look)
        except TimeoutError:
            stuck = [name for name, now in self.steps.items() if now < before.get(name, 0) + STEPS]
            raise TimeoutError(f"no progress within {PATIENCE} s: {', '.join(stuck)}") from None

    def end(self):
        """Has them compare what is stored. Returns whether all is well."""
        for command in self.commands:
            command.stdin.close()
        codes = [command.wait(PATIENCE) for command in self.commands]
        for reader in self.readers:
            reader.join()
        return not any(codes)

    def kill(self):
        for command in self.commands:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(command.pid, signal.SIGKILL)


def main(program, *commands):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    directory = tempfile.mkdtemp(prefix="applications-")
    cluster = applications = None
    is_well = False
    try:
        cluster = Cluster(program, directory)
        nodes = ",".join(f"127.0.0.1:{port}" for port in cluster.resp)
        url = f"redis://127.0.0.1:{Balancer(cluster).port}/0"
        applications = Applications(commands, {**os.environ, "REDIS_URL": url, "NODES": nodes})
        wait("applications", lambda: len(applications.started) == len(commands))
        applications.go_on()
        for _ in range(FAILOVERS):
            killed = cluster.kill_leader()
            started = time.monotonic()
            applications.go_on()
            print(f"node {killed}, the leader, killed; all applications went on within {time.monotonic() - started:.1f} s")
            cluster.restart(killed)
        applications.go_on()
        is_well = applications.end()
    finally:
        if applications:
            applications.kill()
        if cluster:
            cluster.stop()
        if not is_well:
            for node in range(3):
                print(f"--- end of the log of node {node}")
                with open(f"{directory}/node{node}.log") as log:
                    print("".join(log.readlines()[-15:]))
        shutil.rmtree(directory, ignore_errors=True)
    sys.exit(0 if is_well else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
