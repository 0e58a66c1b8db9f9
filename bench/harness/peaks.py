"""Watches the memory and the data directories of nodes, and compares their peaks with the formulas of docs/operate/sizing.md."""

import contextlib
import dataclasses
import os
import signal
import threading
import time
from pathlib import Path
from typing import Self

from harness import script, usage
from harness.script import progress
from harness.servers import Kvserver

MIB = 1 << 20
# The factors of the data in the formulas.
MEMORY_FACTOR, DISK_FACTOR = 1.5, 4
# With less available memory the script ends, before the kernel kills some process.
LEAST_AVAILABLE = 256 * MIB


@dataclasses.dataclass
class Peak:
    used: float
    formula: float

    def share(self) -> float:
        return self.used / self.formula


class Peaks(contextlib.AbstractContextManager["Peaks"]):
    """A thread that samples all nodes of `clusters`. Linux keeps the peak of memory between two samples, but not that of the disk."""

    def __init__(self, clusters: list[Kvserver]) -> None:
        self.clusters = clusters
        # The most data that each cluster has had: its nodes are sized for that.
        self.data: dict[Kvserver, float] = {}
        self.memory: dict[Kvserver, int] = {}
        self.disk: dict[Kvserver, int] = {}
        self.tool_memory = 0
        self.lock = threading.Lock()
        self.has_ended = threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self.run, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.has_ended.set()

    def run(self) -> None:
        next_sample = 0.0
        while not self.has_ended.wait(0.1):
            if usage.available_bytes() < LEAST_AVAILABLE:
                progress("the machine is running out of memory; choose a smaller size")
                os.kill(os.getpid(), signal.SIGTERM)
                return
            if time.monotonic() >= next_sample:
                before = time.thread_time()
                self.sample()
                # A large directory has thousands of files. The samples take a hundredth of a core.
                next_sample = time.monotonic() + 100 * (time.thread_time() - before)

    def sample(self) -> None:
        with self.lock:
            tools = set(usage.children(os.getpid()))
            for cluster in list(self.clusters):
                for node in list(cluster.nodes):
                    # A process may end, and a node may leave its cluster, at any moment.
                    with contextlib.suppress(OSError, IndexError, ValueError):
                        pid = node.pid
                        tools.discard(pid)
                        self.memory[cluster] = max(self.memory.get(cluster, 0), usage.take_most_resident_bytes(pid))
                        self.disk[cluster] = max(self.disk.get(cluster, 0), sum(usage.file_sizes(cluster.data_directory(node))))
            for pid in tools:
                with contextlib.suppress(OSError, IndexError):
                    if b"\0ctl\0" in Path(f"/proc/{pid}/cmdline").read_bytes():
                        self.tool_memory = max(self.tool_memory, usage.most_resident_bytes(pid))

    def take(self) -> tuple[Peak, Peak, int]:
        """Returns, since the last call: the memory and the disk of the node that is nearest to its formula, and the memory of kvctl."""
        self.sample()
        budgets = {}
        for cluster in self.clusters:
            data, budgets[cluster] = cluster.leader().metrics("kv_memory_used_bytes", "kv_budget_limit_bytes")
            self.data[cluster] = max(self.data.get(cluster, 0), data)
        with self.lock:
            memory = [Peak(used, MEMORY_FACTOR * self.data[it] + budgets[it] + 72 * MIB) for it, used in self.memory.items()]
            disk = [Peak(used, DISK_FACTOR * self.data[it] + 4 * snapshot_log_bytes(it) + 64 * MIB) for it, used in self.disk.items()]
            tool_memory = self.tool_memory
            self.memory, self.disk, self.tool_memory = {}, {}, 0
        return max(memory, key=Peak.share), max(disk, key=Peak.share), tool_memory


def snapshot_log_bytes(cluster: Kvserver) -> int:
    return script.size(str(cluster.settings.get("snapshot_log_bytes", "64MiB")))
