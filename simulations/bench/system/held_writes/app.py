"""The app that the benchmark deploys. Its argument names the data in its volume, which it creates before it listens.

On port 80, a POST makes one small write, a PUT stores its body in a file, and a GET of /logged adds a line to a log. On
port 9000, each line gets one byte in reply, and the line `write` starts ten writes a second for as long as its
connection lasts.
"""

import http.server
import os
import random
import select
import socketserver
import sqlite3
import sys
import threading
from pathlib import Path

DATA = Path("/data")
MIB = 2**20
FILES_BESIDE_DATABASE = 30_000
FILES_IN_DIRECTORY = 100_000
ROW_BYTES = 500
PAGE_BYTES = 4096
PIECES = 100_000
PIECE_DISTANCE_BYTES = 13 * PAGE_BYTES
PAGE_COUNT_OFFSET = 28
"""In the header of an SQLite file."""


def open_database(journal_mode, synchronous):
    """Return a function that inserts a row."""
    database = sqlite3.connect(DATA / "db", isolation_level=None, check_same_thread=False)
    database.execute(f"pragma journal_mode={journal_mode}")
    database.execute(f"pragma synchronous={synchronous}")
    database.execute("create table if not exists rows (body text)")
    lock = threading.Lock()

    def insert():
        with lock:
            database.execute("insert into rows values (hex(randomblob(?)))", (ROW_BYTES // 2,))

    return insert


def database_beside_files():
    for number in range(FILES_BESIDE_DATABASE):
        directory = DATA / str(number // 1000)
        directory.mkdir(exist_ok=True)
        (directory / str(number)).write_bytes(os.urandom(3000))
    return open_database("wal", "normal")


def database_in_pieces(piece_bytes):
    """Extend a database to 5 GB with pages that no table uses. New rows then go to its end."""
    open_database("truncate", "off")
    piece = os.urandom(piece_bytes)
    with (DATA / "db").open("r+b", buffering=0) as file:
        # The kernel would merge adjacent pieces that it writes together.
        for first in (1, 2):
            for number in range(first, PIECES + 1, 2):
                os.pwrite(file.fileno(), piece, number * PIECE_DISTANCE_BYTES)
            os.fsync(file.fileno())

        size_bytes = (PIECES + 1) * PIECE_DISTANCE_BYTES
        file.truncate(size_bytes)
        os.pwrite(file.fileno(), (size_bytes // PAGE_BYTES).to_bytes(4, "big"), PAGE_COUNT_OFFSET)

    # With a write-ahead log, most writes would not touch the large file.
    return open_database("truncate", "off")


def large_directory():
    def write(number):
        draft = DATA / f"draft-{threading.get_ident()}"
        draft.write_bytes(os.urandom(ROW_BYTES))
        draft.rename(DATA / str(number))

    for number in range(FILES_IN_DIRECTORY):
        (DATA / str(number)).write_bytes(os.urandom(ROW_BYTES))
    return lambda: write(random.randrange(2 * FILES_IN_DIRECTORY))  # half of these replace a file


KINDS = {
    "empty": lambda: open_database("wal", "normal"),
    "files": database_beside_files,
    "pieces": lambda: database_in_pieces(PAGE_BYTES),
    "full-pieces": lambda: database_in_pieces(PIECE_DISTANCE_BYTES),
    "directory": large_directory,
}


class Requests(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.server.write()
        self.do_GET()

    def do_PUT(self):
        with (DATA / "upload").open("wb") as file:
            for _ in range(int(self.headers["Content-Length"]) // MIB):
                file.write(self.rfile.read(MIB))
            file.flush()
            os.fsync(file.fileno())
        self.do_GET()

    def do_GET(self):
        if self.path == "/logged":
            with (DATA / "access.log").open("a") as log:
                print(self.client_address[0], self.log_date_time_string(), self.requestline, 200, file=log)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    def log_message(self, *_):
        pass


class Lines(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            while line == b"write\n" and not select.select([self.request], [], [], 0.1)[0]:
                self.server.write()
            self.wfile.write(b"k")


class WebServer(http.server.ThreadingHTTPServer):
    request_queue_size = 64  # with the default, some of sixteen clients would wait a second to connect


def main(kind):
    write = KINDS[kind]()
    lines = socketserver.ThreadingTCPServer(("", 9000), Lines)
    web = WebServer(("", 80), Requests)
    lines.write = write
    web.write = write
    threading.Thread(target=lines.serve_forever, daemon=True).start()
    web.serve_forever()


if __name__ == "__main__":
    main(sys.argv[1])
