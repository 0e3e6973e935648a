"""The command `vltava`, which replaces itself with the binary."""

import os
import sys

from . import BINARY


def main() -> None:
    os.execv(BINARY, ["vltava", *sys.argv[1:]])


if __name__ == "__main__":
    main()
