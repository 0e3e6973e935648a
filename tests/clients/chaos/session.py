"""What the Python drivers share. tests/chaos/src/clients/session.rs defines the protocol.

The librdkafka release of 2020 needs Python 3.8, so this module and its driver use no later syntax.
"""

from __future__ import annotations

import os
import socketserver
import sys
import threading
import traceback
from base64 import b64decode, b64encode
from collections import deque

POLL_SECONDS = 0.2
POLL_RECORDS_MAX = 500


class Session(socketserver.StreamRequestHandler):
    """A subclass implements each command as a method: `do_commit_offsets` for `commit-offsets`."""

    disable_nagle_algorithm = True
    topic: str
    is_strict = False
    # Any other exception ends the session, which the tool reports as a crash of the driver.
    library_errors: tuple[type[BaseException], ...] = (Exception,)

    def handle(self) -> None:
        # Some libraries run callbacks in their own threads.
        self.lines: deque[str] = deque()
        for line in self.rfile:
            command, *arguments = line.decode().split()
            method = getattr(self, "do_" + command.replace("-", "_"))
            try:
                self.complete(method(*arguments))
                self.emit("ok")
            except self.library_errors as error:
                self.report(error)
            self.wfile.write("".join(self.lines.popleft() for _ in range(len(self.lines))).encode())

    def complete(self, result: object) -> None:
        """Waits for a command's result, if the library is asynchronous."""

    def report(self, error: BaseException) -> None:
        traceback.print_exc()
        self.emit("failed", repr(error))

    def emit(self, *words: object) -> None:
        self.lines.append(" ".join(map(str, words)).replace("\n", " ") + "\n")

    def emit_record(self, partition: object, offset: object, value: bytes | None) -> None:
        self.emit("record", partition, offset, b64encode(value or b"").decode())

    def do_strict(self) -> None:
        self.is_strict = True


def decode(value: str) -> bytes:
    return b64decode(value)


def parse_properties(pairs: tuple[str, ...]) -> dict[str, str]:
    return dict(pair.split("=", 1) for pair in pairs)


def parse_offsets(pairs: tuple[str, ...]) -> dict[int, int]:
    return {int(index): int(offset) for index, offset in parse_properties(pairs).items()}


class Server(socketserver.ThreadingTCPServer):
    request_queue_size = 64


def serve(session: type[Session]) -> None:
    server = Server(("127.0.0.1", 0), session)
    threading.Thread(target=server.serve_forever).start()
    print(server.server_address[1], flush=True)
    sys.stdin.read()
    # A normal exit would wait for clients whose cluster is gone.
    os._exit(0)
