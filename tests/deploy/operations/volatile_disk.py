"""An NBD server whose write cache is lost with the power. Killing an emulator alone would keep unflushed writes."""

import os
import random
import socket
import struct
from contextlib import suppress
from pathlib import Path

SECTOR = 512
OLD_STYLE_MAGIC = 0x420281861253
HAS_FLAGS_AND_FLUSH = 0b101
REPLY_MAGIC = 0x67446698
REQUEST = struct.Struct(">6xHQQI")
READ = 0
WRITE = 1
FLUSH = 3


def serve(listener: socket.socket, image: Path) -> int:
    """Serves one emulator until it dies, and reverts a random half of the unflushed sectors. Returns their number."""
    flushed_contents: dict[int, bytes] = {}
    with listener, listener.accept()[0] as connection, connection.makefile("rb") as stream, image.open("r+b") as file:
        disk = file.fileno()
        connection.sendall(
            struct.pack(">8sQQI124x", b"NBDMAGIC", OLD_STYLE_MAGIC, image.stat().st_size, HAS_FLAGS_AND_FLUSH)
        )
        with suppress(ConnectionError):
            while len(header := stream.read(REQUEST.size)) == REQUEST.size:
                command, handle, offset, length = REQUEST.unpack(header)
                reply = struct.pack(">IIQ", REPLY_MAGIC, 0, handle)
                if command == READ:
                    reply += os.pread(disk, length, offset)
                elif command == WRITE:
                    data = stream.read(length)
                    if len(data) < length:
                        break
                    for sector in range(offset, offset + length, SECTOR):
                        flushed_contents.setdefault(sector, os.pread(disk, SECTOR, sector))
                    os.pwrite(disk, data, offset)
                elif command == FLUSH:
                    flushed_contents.clear()
                else:
                    raise ValueError(f"unsupported NBD command {command}")
                connection.sendall(reply)
        lost = random.sample(list(flushed_contents), len(flushed_contents) // 2)
        for sector in lost:
            os.pwrite(disk, flushed_contents[sector], sector)
    return len(lost)
