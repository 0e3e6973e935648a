"""Usage: client.py AUTHORITY SECONDS PROGRAM ARGUMENT...

Runs the manual's program unchanged, but with TLS and a password, and with a handler that takes SECONDS per record.
"""

import runpy
import sys
import time
from typing import Any

import grpc
from deployment import NAME, PASSWORD, USER
from login import login

authority = sys.argv[1]
seconds = float(sys.argv[2])


def secure_channel(target: str, options: Any = (), compression: Any = None) -> grpc.Channel:
    names = [("grpc.ssl_target_name_override", NAME), ("grpc.enable_http_proxy", 0)]
    return grpc.secure_channel(target, login(USER, PASSWORD, authority), [*options, *names], compression)


def slow_print(*values: object, **options: Any) -> None:
    """Prints the length of long values instead of their text, to keep the logs small."""
    if "file" not in options:
        time.sleep(seconds)
        values = tuple(len(value) if isinstance(value, str) and len(value) > 100 else value for value in values)
    print(*values, **options)


grpc.insecure_channel = secure_channel
sys.argv = sys.argv[3:]
runpy.run_path(sys.argv[0], {"print": slow_print}, "__main__")
