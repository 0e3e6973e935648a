"""Measures a link with one plain TCP connection. Usage: tcp_probe.py receive|send ADDRESS"""

import socket
import sys
import time
from statistics import median

PORT = 5001
PINGS = 21
SECONDS = 20
CHUNK = bytes(1 << 20)


def receive(address: str) -> None:
    with socket.create_server((address, PORT)) as server:
        print("listening", flush=True)
        connection, _ = server.accept()
    with connection:
        for _ in range(PINGS):
            connection.sendall(connection.recv(1))
        while connection.recv(len(CHUNK)):
            pass


def send(address: str) -> None:
    with socket.create_connection((address, PORT)) as connection:
        round_trips = []
        for _ in range(PINGS):
            began = time.monotonic()
            connection.sendall(b"?")
            connection.recv(1)
            round_trips.append(time.monotonic() - began)
        began = time.monotonic()
        sent = 0
        while time.monotonic() < began + SECONDS:
            sent += connection.send(CHUNK)
        connection.shutdown(socket.SHUT_WR)
        connection.recv(1)
    rate = sent / 1e6 / (time.monotonic() - began)
    print(f"Plain TCP: a round trip of {1000 * median(round_trips):.1f} ms, {rate:.1f} MB/s")


if __name__ == "__main__":
    {"receive": receive, "send": send}[sys.argv[1]](sys.argv[2])
