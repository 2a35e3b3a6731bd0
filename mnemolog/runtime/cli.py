"""The entry point of `mnemolog` and `python -m mnemolog.runtime.cli`. The commands are in `mnemolog.cli`."""

import sys

from mnemolog.cli.main import main, parser

__all__ = ["main", "parser"]

if __name__ == "__main__":
    sys.exit(main())
