"""What Linux counts for a process and for the machine: CPU time, wake-ups, system calls, memory, written bytes and steal time."""

import collections
import contextlib
import os
import re
import shutil
import subprocess
import time
from pathlib import Path
from typing import Self

from harness import Failure

# The name under which `CpuTime` reports threads that have ended, and child processes.
ENDED = "ended threads and children"
COUNT_CALLS = ["perf", "stat", "--field-separator", ";", "--event", "raw_syscalls:sys_enter"]


def children(pid: int) -> list[int]:
    found: list[int] = []
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        with contextlib.suppress(OSError):
            found += map(int, listing.read_text().split())
    return found


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process, with that of the children that it has waited for."""
    child_ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    # The clock that clock_getcpuclockid(3) returns. Unlike /proc/PID/stat, it counts nanoseconds.
    return time.clock_gettime(~pid << 3 | 2) + sum(map(int, child_ticks)) / os.sysconf("SC_CLK_TCK")


class CpuTime:
    """Measures the CPU time of a process from now on, by the names of its threads."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.total, self.threads = cpu_seconds(pid), self.read_threads()

    def read_threads(self) -> dict[str, tuple[str, float]]:
        threads = {}
        for task in Path(f"/proc/{self.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                name = re.sub(r"^kv-\d+$", "worker", (task / "comm").read_text().strip())
                threads[task.name] = name, int((task / "schedstat").read_text().split()[0]) / 1e9
        return threads

    def elapsed(self) -> dict[str, float]:
        """Returns seconds by name. The workers of kvserver count together, as `worker`."""
        seconds: dict[str, float] = collections.defaultdict(float)
        for thread, (name, now) in self.read_threads().items():
            seconds[name] += now - self.threads.get(thread, (name, 0))[1]
        seconds[ENDED] = max(0, cpu_seconds(self.pid) - self.total - sum(seconds.values()))
        return seconds


class WakeUps:
    """Counts, from now on, how often the threads of some processes sleep. Threads that end meanwhile do not count."""

    def __init__(self, pids: list[int]) -> None:
        self.pids = pids
        self.before = self.read()

    def read(self) -> dict[str, int]:
        sleeps = {}
        for pid in self.pids:
            for task in Path(f"/proc/{pid}/task").iterdir():
                with contextlib.suppress(OSError):
                    sleeps[task.name] = field(pid, f"task/{task.name}/status", "voluntary_ctxt_switches")
        return sleeps

    def count(self) -> int:
        return sum(now - self.before.get(thread, 0) for thread, now in self.read().items())


class SystemCalls:
    """Counts the system calls of some processes within a `with` block. That slows them down."""

    def __init__(self, pids: list[int]) -> None:
        self.pids, self.count = pids, 0

    @staticmethod
    def are_countable() -> bool:
        return bool(shutil.which("perf")) and not subprocess.run([*COUNT_CALLS, "true"], capture_output=True, check=False).returncode

    def __enter__(self) -> Self:
        # perf counts while its command runs. That reports its start, and ends with its input.
        command = [*COUNT_CALLS, "--pid", ",".join(map(str, self.pids)), "--", "sh", "-c", "echo; cat"]
        self.perf = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        assert self.perf.stdout
        self.perf.stdout.readline()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        report = self.perf.communicate()[1]
        if error:
            return
        if not (found := re.search(r"^(\d+);", report, re.MULTILINE)):
            raise Failure(f"perf has counted no system calls: {report}")
        self.count = int(found[1])


class Steal:
    """Measures, from now on, the share of CPU time that the host of a virtual machine gives to others."""

    def __init__(self) -> None:
        self.before = self.read()

    @staticmethod
    def read() -> list[int]:
        """Returns the ticks from `user` to `steal`."""
        return [int(ticks) for ticks in Path("/proc/stat").read_text().split()[1:9]]

    def percent(self) -> float:
        ticks = [now - before for now, before in zip(self.read(), self.before)]
        return 100 * ticks[-1] / max(1, sum(ticks))


def resident_bytes(pid: int) -> int:
    return 1024 * field(pid, "status", "VmRSS")


def most_resident_bytes(pid: int) -> int:
    return 1024 * field(pid, "status", "VmHWM")


def take_most_resident_bytes(pid: int) -> int:
    """Returns the peak since the last call."""
    most = most_resident_bytes(pid)
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return most


def written_bytes(pid: int) -> int:
    """Returns the bytes that a process and its ended children have passed to write(2) and its relatives."""
    return field(pid, "io", "wchar")


def file_sizes(directory: Path) -> list[int]:
    """Returns the bytes that each file below a directory takes on the disk."""
    sizes = {}
    for folder, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                status = os.stat(os.path.join(folder, name))
                sizes[status.st_ino] = 512 * status.st_blocks
    return list(sizes.values())


def available_bytes() -> int:
    return 1024 * int(Path("/proc/meminfo").read_text().partition("MemAvailable:")[2].split()[0])


def field(pid: int, file: str, name: str) -> int:
    return int(Path(f"/proc/{pid}/{file}").read_text().partition(f"{name}:")[2].split()[0])
