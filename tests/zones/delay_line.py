"""Forwards Ethernet frames between two tap devices after a delay. Usage: delay_line.py TAP TAP MILLISECONDS

Not every kernel has netem, and VDE's wirefilter, which the chaos tool uses, takes too much CPU time for the throughput
benchmarks. The senders' TCP windows bound the queue.
"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from typing import NamedTuple

TUNSETIFF = 0x400454CA
IFF_TAP = 0x0002
IFF_NO_PI = 0x1000
FRAME_BYTES_MAX = 65536


class Frame(NamedTuple):
    due: float
    destination: int
    data: bytes


def open_tap(name: str) -> int:
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return tap


def forward(near: int, far: int, delay: float) -> None:
    queue: deque[Frame] = deque()
    while True:
        timeout = max(0, queue[0].due - time.monotonic()) if queue else None
        for tap in select.select([near, far], [], [], timeout)[0]:
            queue.append(Frame(time.monotonic() + delay, far if tap == near else near, os.read(tap, FRAME_BYTES_MAX)))
        while queue and queue[0].due <= time.monotonic():
            frame = queue.popleft()
            os.write(frame.destination, frame.data)


if __name__ == "__main__":
    forward(open_tap(sys.argv[1]), open_tap(sys.argv[2]), float(sys.argv[3]) / 1000)
