"""Carries IPv4 packets between the TUN devices of `network.py`, each after the same delay.

    delay_line.py SECONDS FD...

The first device has the host number 1, the next one 2. A byte on standard input names the host that is cut off, or none with 0.
The program ends when standard input closes. It is a process of its own, so that the threads of a benchmark do not hold it up.
"""

import collections
import os
import select
import sys
import time

# A packet begins with a virtio header of 10 bytes. This is the last byte of the destination in the IPv4 header after it.
VERSION_AT, DESTINATION_HOST_AT = 10, 29
LARGEST_PACKET = 10 + 65_535
# Packets that are read from one device before the due ones are delivered.
BURST = 16


def carry(delay: float, devices: list[int]) -> None:
    in_flight: collections.deque[tuple[float, int, bytes]] = collections.deque()
    cut_off = 0
    while True:
        timeout = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for source in select.select([sys.stdin.fileno(), *devices], [], [], timeout)[0]:
            if source not in devices:
                order = os.read(source, 1)
                if not order:
                    return
                cut_off = order[0]
                continue
            for packet in take(source):
                host = packet[DESTINATION_HOST_AT]
                if packet[VERSION_AT] >> 4 == 4 and 1 <= host <= len(devices) and cut_off not in (host, devices.index(source) + 1):
                    in_flight.append((time.monotonic() + delay, devices[host - 1], packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, device, packet = in_flight.popleft()
            os.write(device, packet)


def take(device: int) -> list[bytes]:
    packets: list[bytes] = []
    try:
        while len(packets) < BURST:
            packets.append(os.read(device, LARGEST_PACKET))
    except BlockingIOError:
        pass
    return packets


if __name__ == "__main__":
    carry(float(sys.argv[1]), [int(fd) for fd in sys.argv[2:]])
