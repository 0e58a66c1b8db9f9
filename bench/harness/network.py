"""The sites where servers run: this machine's loopback, or network namespaces with delayed packets between them.

    site 0: node, clients ── TUN ──┐
    site 1: node, clients ── TUN ──┼── delay_line.py
    site 2: node, clients ── TUN ──┘

Each site has the kernel's own TCP, so handshakes, slow start and retransmission take the round trips that they take on a real link.
"""

import contextlib
import fcntl
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Failure
from harness.programs import installed, output

# From <linux/if_tun.h>.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2

MTU = 1500
# Packets that a site may send before the delay line reads them. More are dropped.
QUEUE_PACKETS = 10_000


class Site:
    """This machine's own network."""

    ip = "127.0.0.1"

    def call[Result](self, action: Callable[[], Result]) -> Result:
        """Calls `action`. The sockets and processes that it creates belong to this site."""
        return action()

    def connect(self, port: int, timeout: float) -> socket.socket:
        """Connects to a port of this site, without delay."""
        connection = self.call(socket.socket)
        connection.settimeout(timeout)
        try:
            connection.connect(("127.0.0.1", port))
        except OSError:
            connection.close()
            raise
        return connection


class FarSite(Site):
    """A network namespace whose only way out is a TUN device. A thread stays in the namespace and executes the calls."""

    def __init__(self, number: int) -> None:
        self.ip = f"10.77.0.{number + 1}"
        self.thread = ThreadPoolExecutor(max_workers=1)
        self.device = self.call(self.create)

    def call[Result](self, action: Callable[[], Result]) -> Result:
        return self.thread.submit(action).result()

    def create(self) -> int:
        unshare(os.CLONE_NEWNET)
        device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"far", IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
        # As with a network card, TCP passes many segments at once. That saves the delay line most of its CPU time.
        fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
        ip = installed("ip", "iproute2")
        output(ip, "link", "set", "lo", "up")
        output(ip, "address", "add", f"{self.ip}/24", "dev", "far")
        output(ip, "link", "set", "far", "mtu", MTU, "txqueuelen", QUEUE_PACKETS, "up")
        # Without this, a new connection starts with what TCP has learned on earlier ones.
        Path("/proc/sys/net/ipv4/tcp_no_metrics_save").write_text("1")
        return device


class Network(contextlib.AbstractContextManager["Network"]):
    """Sites with the same round-trip time between any two, in seconds. Call `enter_user_namespace` first."""

    def __init__(self, sites: int, rtt: float) -> None:
        self.sites = [FarSite(number) for number in range(sites)]
        devices = [site.device for site in self.sites]
        command = [sys.executable, str(Path(__file__).with_name("delay_line.py")), str(rtt / 2), *map(str, devices)]
        self.delay_line = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, pass_fds=devices)

    def __exit__(self, *_: object) -> None:
        self.delay_line.kill()
        self.delay_line.wait()

    def cut_off(self, site: int | None) -> None:
        """Drops all new packets from and to a site. `None` ends that."""
        assert self.delay_line.stdin
        self.delay_line.stdin.write(bytes([0 if site is None else site + 1]))

    def method(self) -> str:
        def setting(name: str) -> list[str]:
            return self.sites[0].call(Path("/proc/sys/net/ipv4", name).read_text).split()

        return (
            f"Network namespaces with a TUN delay line: MTU {MTU}, no loss, no limit of bandwidth. TCP uses"
            f" {setting('tcp_congestion_control')[0]}, with send buffers of up to {int(setting('tcp_wmem')[2]) / 2**20:g} MiB."
        )


def enter_user_namespace() -> None:
    """Gains the right to create networks, without privileges. The process must not have threads yet."""
    if not os.access("/dev/net/tun", os.R_OK | os.W_OK):
        raise Failure("delayed packets need access to /dev/net/tun")
    # Debian keeps `ip` where the PATH of a user does not look.
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    user, group = os.geteuid(), os.getegid()
    unshare(os.CLONE_NEWUSER)
    for file, text in (("setgroups", "deny"), ("uid_map", f"0 {user} 1"), ("gid_map", f"0 {group} 1")):
        Path("/proc/self", file).write_text(text)


def unshare(namespace: int) -> None:
    try:
        os.unshare(namespace)
    except OSError as error:
        raise Failure(f"delayed packets need user and network namespaces, but unshare fails: {error.strerror}") from error
