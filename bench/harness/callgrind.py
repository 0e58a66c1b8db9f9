"""Nodes under valgrind's callgrind, with a clock that stands still. bench/instructions says why their counts repeat."""

import argparse
import io
import mmap
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import cast

from harness.launcher import Address, Nodes, free_port, port_range, settings_of

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_S = 120
# callgrind writes its counts to a new file whenever the function of this command begins.
MARK, MARK_FUNCTION = "PING", "kv_store::redis::*::ping"
# A node at rest executes little more than a mark.
MOST_IDLE_INSTRUCTIONS = 40_000
# Few timers, no election beside a slow node, and no wait for a disk.
SETTINGS = f"""
workers=1
max_memory=0
sync=none
unsafe_no_sync=on
tick_ms=500
heartbeat_ms=1000
election_ms=4000
request_timeout_ms={TIMEOUT_S * 1000}
"""
# Replaces the clocks of a node by the first number in the file CLOCK, in nanoseconds. The second
# number pauses callgrind.
CLOCK_LIBRARY = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

static volatile long *shared;
static long is_paused;

static __attribute__((cold, noinline)) void set_paused(long value) {
    is_paused = value;
    if (value) CALLGRIND_STOP_INSTRUMENTATION;
    else CALLGRIND_START_INSTRUMENTATION;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!shared) shared = mmap(nullptr, 2 * sizeof *shared, PROT_READ, MAP_SHARED, fileno(fopen(CLOCK, "r")), 0);
    if (shared[1] != is_paused) set_paused(shared[1]);
    /* The main thread waits for a timeout while it starts the runtime. Its deadlines have passed. */
    static thread_local int thread;
    if (!thread) thread = gettid() == getpid() ? 1 : 2;
    long now = thread == 1 && clock == CLOCK_MONOTONIC ? 0 : *shared;
    *time = (struct timespec){now / 1000000000, now % 1000000000};
    return 0;
}

/* A timeout ends a wait only after the clock has moved. Otherwise a worker would wake for its next
   timer again and again, and more often on a slow machine. */
int epoll_pwait(int fd, struct epoll_event *events, int most, int timeout_ms, const sigset_t *mask) {
    static typeof(epoll_pwait) *wait;
    if (!wait) wait = dlsym(RTLD_NEXT, "epoll_pwait");
    long began = shared ? *shared : 0;
    int count;
    do count = wait(fd, events, most, timeout_ms, mask);
    while (count == 0 && timeout_ms > 0 && shared && *shared == began);
    return count;
}
"""

Command = list[object]


class Clock:
    """The clock of all nodes. It stands still while they are counted, so no timer expires."""

    # Later than the kernel's monotonic clock, or a wait with a deadline would return at once.
    START_NS = 2 * 10**18
    # No period of a timer divides it.
    STEP_NS = 211_000_000

    def __init__(self, folder: Path) -> None:
        self.library = folder / "clock.so"
        path = folder / "clock"
        path.write_bytes(self.START_NS.to_bytes(8, sys.byteorder) + bytes(8))
        with path.open("r+b") as file:
            self.shared = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        command = ["cc", "-std=c23", "-O2", "-shared", "-fPIC", f'-DCLOCK="{path}"', "-xc", "-", "-o", str(self.library)]
        subprocess.run(command, input=CLOCK_LIBRARY, text=True, check=True)

    def step(self) -> None:
        self.shared[0] += self.STEP_NS

    @contextmanager
    def uncounted(self) -> Iterator[None]:
        """Pauses callgrind, so the nodes run much faster. A node notices a change with its next write."""
        self.shared[1] = 1
        yield
        self.shared[1] = 0

    def run_during(self, work: Callable[[], None]) -> None:
        with ThreadPoolExecutor() as pool:
            working = pool.submit(work)
            while wait([working], self.STEP_NS / 1e9).not_done:
                self.step()
            working.result()


class ErrorReply(Exception):
    """A node has answered with an error."""


class Node:
    """A node under callgrind, and one connection to it."""

    def __init__(self, launcher: Nodes, number: int, clock: Clock) -> None:
        self.port = launcher.addresses[number].resp
        self.clock = clock
        self.profiles = launcher.folder / f"profile{number}"
        self.log = launcher.log(number)
        self.stream: io.BufferedIOBase | None = None
        valgrind = ["valgrind", "-q", "--tool=callgrind", "--vgdb=no", "--separate-recs=1"]
        valgrind += [f"--dump-before={MARK_FUNCTION}", f"--callgrind-out-file={self.profiles}"]
        environment = {"PATH": os.environ["PATH"], "LD_PRELOAD": str(clock.library)}
        launcher.start(number, flags=["--stop-with-stdin"], tool=valgrind, stdin=subprocess.PIPE, env=environment)
        self.process = launcher.processes[number]

    def call(self, commands: Iterable[Command]) -> str:
        """Sends a pipeline in one piece, and returns its last reply or the last element of that."""
        if self.stream is None:
            with socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S) as connection:
                self.stream = cast(io.BufferedIOBase, connection.makefile("rwb", buffering=1 << 20))
        requests = [f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words) for words in commands]
        self.stream.write("".join(requests).encode())
        self.stream.flush()
        replies = len(requests)
        while replies:
            replies -= 1
            reply = self.stream.readline()
            if not reply or reply.startswith(b"-"):
                raise ErrorReply(reply.decode() or "the connection is closed")
            if reply.startswith(b"*"):
                replies += max(int(reply[1:]), 0)
            elif reply.startswith(b"$") and int(reply[1:]) >= 0:
                reply = self.stream.read(int(reply[1:]) + 2)
        return reply.decode()

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                self.call([["SADD", "ready", "yes"]])
                return
            except (ConnectionRefusedError, ErrorReply) as error:
                if self.process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"a node does not start: {error}\n{self.log.read_text()}")
            except OSError as error:
                sys.exit(f"a node has closed its connection: {error}\n{self.log.read_text()}")
            time.sleep(0.2)

    def sleeps(self) -> int:
        """Returns how often its threads have gone to sleep."""
        threads = "".join(path.read_text() for path in Path(f"/proc/{self.process.pid}/task").glob("*/status"))
        return sum(map(int, re.findall(r"\nvoluntary_ctxt_switches:\s*(\d+)", threads)))

    def leads(self) -> bool:
        return "raft_role:leader" in self.call([["INFO", "raft"]])

    def is_at_rest(self) -> bool:
        self.take_sample()
        time.sleep(0.5)
        return self.take_sample()[0] <= MOST_IDLE_INSTRUCTIONS

    def take_sample(self) -> tuple[int, bytes]:
        """Returns the instructions since the last call, and their profile."""
        self.call([[MARK]])
        # The counted commands may have been marks, too.
        paths = list(self.profiles.parent.glob(f"{self.profiles.name}.*"))
        if not paths:
            sys.exit(f"{MARK} has called no function {MARK_FUNCTION}: is the program stripped, or the function renamed?")
        profile = b"".join(path.read_bytes() for path in paths)
        for path in paths:
            path.unlink()
        return sum(map(int, re.findall(rb"\ntotals: (\d+)", profile))), profile


# A node under callgrind binds its ports seconds after they are chosen, so it takes them from a range that the tests in Rust do not use.
PORTS = port_range(10_000, 12_000)


def free_addresses(count: int) -> dict[int, Address]:
    """Returns the addresses of nodes that have no HTTP port."""
    return {id: Address(free_port(PORTS), free_port(PORTS)) for id in range(count)}


def come_to_rest(nodes: list[Node], clock: Clock) -> None:
    """Finds a time at which no timer is about to expire: such a timer would wake its node again and again."""
    for most_sleeps in range(5, 50):
        clock.step()
        time.sleep(0.3)
        for node in nodes:
            # Returns after the work of the timers that have expired.
            node.call([["SELECT", 0]])
        before = [node.sleeps() for node in nodes]
        time.sleep(0.7)
        if all(node.sleeps() - earlier <= most_sleeps for node, earlier in zip(nodes, before)):
            return
    sys.exit("the nodes do not come to rest")


@contextmanager
def cluster(program: Path, size: int, settings: str = "") -> Iterator[list[Node]]:
    """Runs a cluster. Its leader comes first."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="moon-instructions-")))
        launcher = stack.enter_context(Nodes(program, folder, free_addresses(size), settings_of(SETTINGS, settings)))
        clock = Clock(folder)
        nodes = [Node(launcher, number, clock) for number in range(size)]
        for node in nodes:
            clock.run_during(node.wait_until_ready)
        come_to_rest(nodes, clock)
        nodes.sort(key=Node.leads, reverse=True)
        yield nodes


def parse_arguments(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Adds the program and --profiles, and checks that the tools are there."""
    parser.add_argument("program", nargs="?", type=Path, default=ROOT / "target/release/kvserver", help="default: that of .ci/run build")
    parser.add_argument("--profiles", type=Path, metavar="FOLDER", help="keep the profile of each count, for callgrind_annotate")
    arguments = parser.parse_args()
    if not arguments.program.is_file():
        parser.error(f"{arguments.program} does not exist: run .ci/run build")
    if not shutil.which("valgrind") or not shutil.which("cc"):
        parser.error("valgrind and a C compiler must be installed")
    if arguments.profiles:
        arguments.profiles.mkdir(parents=True, exist_ok=True)
    return arguments
