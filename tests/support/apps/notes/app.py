"""A site that opens its SQLite database only for each request. Its variables make the releases of the tests."""

import contextlib
import http.server
import os
import signal
import sqlite3
import sys
from pathlib import Path

DATABASE = Path(os.environ["DATABASE"])
TABLE = os.environ["TABLE"]


def query(statement):
    with contextlib.closing(sqlite3.connect(DATABASE, isolation_level=None)) as database:
        return database.execute(statement).fetchone()


class Notes(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        query(f"insert into {TABLE} values (1)")
        query("insert into online_users values (1)")
        self.do_GET()

    def do_GET(self):
        body = b"%d" % query(f"select count(*) from {TABLE}")
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


def stop(*_):
    query("delete from online_users")
    sys.exit()


signal.signal(signal.SIGTERM, stop)
DATABASE.parent.mkdir(exist_ok=True)
query(f"create table if not exists {TABLE} (id)")
query("create table if not exists online_users (id)")
http.server.HTTPServer(("", int(os.environ["PORT"])), Notes).serve_forever()
