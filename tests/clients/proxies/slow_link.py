"""A TCP relay with a limited bandwidth."""

import socket
import threading
import time
from contextlib import suppress

CHUNK_BYTES = 2048


class SlowLink:
    """Relays each connection to `host` and `port`, at `bits_per_second` in each direction, until the process ends."""

    def __init__(self, host: str, port: int, bits_per_second: int) -> None:
        self.target = (host, port)
        self.bytes_per_second = bits_per_second / 8
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client = self.listener.accept()[0]
            try:
                server = socket.create_connection(self.target)
            except OSError:
                client.close()
                continue
            for direction in (client, server), (server, client):
                threading.Thread(target=self.copy, args=direction, daemon=True).start()

    def copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(CHUNK_BYTES):
                time.sleep(len(data) / self.bytes_per_second)
                target.sendall(data)
        for side in source, target:
            with suppress(OSError):
                side.shutdown(socket.SHUT_RDWR)
