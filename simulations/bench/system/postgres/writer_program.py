"""Five times a second, insert a row as a new client of whichever of the given servers accepts writes.

It prints the time and ID of each acknowledged row, and ends with its input. Attempts overlap, so that no timeout of a
client adds to a pause. A row has 16 kB, so that a full disk shows at once.
"""

import contextlib
import os
import sys
import threading
import time
import uuid

import psycopg2

INSERT = """
CREATE TABLE IF NOT EXISTS rows (id text, content bytea);
INSERT INTO rows VALUES (%s, %s)
"""
LOGIN = {"user": "postgres", "connect_timeout": 2, "sslmode": "disable", "gssencmode": "disable"}
WAITING_MAX = 40


def write(server):
    row = uuid.uuid4().hex
    with contextlib.suppress(psycopg2.Error), contextlib.closing(psycopg2.connect(host=server, **LOGIN)) as link:
        link.set_session(autocommit=True)
        link.cursor().execute(INSERT, (row, os.urandom(16_000)))
        os.write(1, f"{time.time()} {row}\n".encode())


def repeat(server):
    """Attempts that hang are forgotten once there are too many to keep connected."""
    attempts = []
    while True:
        now = time.monotonic()
        attempts = [(thread, at) for thread, at in attempts if thread.is_alive() and now - at < 20]
        if len(attempts) < WAITING_MAX or now - attempts[-1][1] > 1:
            attempts.append((threading.Thread(target=write, args=(server,), daemon=True), now))
            attempts[-1][0].start()
        time.sleep(0.2)


if __name__ == "__main__":
    for name in sys.argv[1:]:
        threading.Thread(target=repeat, args=(name,), daemon=True).start()
    sys.stdin.read()
    os._exit(0)
