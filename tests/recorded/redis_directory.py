"""Record Redis's data directory: `PYTHONPATH=CHECKOUT python -P tests/recorded/redis_directory.py ARCHIVE`.

The key `late` is only in the append-only file, which looks older than the dump, as after a takeover by a node whose
clock is behind. Only the marker file of the start script shows that the dump must not replace it.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from tests.process.node.app_data.test_redis_start import Server


def main(archive):
    with tempfile.TemporaryDirectory() as directory:
        server = Server(Path(directory))
        with server.running(since_ms=1_700_000_000_000):
            server.ask("set", "early", "yes")
            server.ask("save")
            server.ask("set", "late", "yes")
        server.age_append_only_file()

        subprocess.run(["tar", "-cJf", archive, "-C", server.directory, "."], check=True)


if __name__ == "__main__":
    main(sys.argv[1])
