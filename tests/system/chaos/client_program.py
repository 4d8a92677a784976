"""Runs in a container on every host: call each service by name, and report every outcome to the test over UDP."""

import contextlib
import json
import os
import socket
import threading
import time
import uuid

import psycopg2

SETTINGS = json.loads(os.environ["SETTINGS"])
WRITE = """
CREATE TABLE IF NOT EXISTS rows (id text PRIMARY KEY);
INSERT INTO rows VALUES (%s)
RETURNING current_setting('chaos.service'), current_setting('chaos.release'),
    (SELECT system_identifier::text FROM pg_control_system())
"""
TIMEOUTS = {"connect_timeout": 3, "tcp_user_timeout": 5000, "keepalives_idle": 2, "keepalives_interval": 1}
"""Without keepalives, a query whose host loses power after acknowledging it waits for two hours."""


def call(name, kind):
    with socket.socket(type=kind) as link:
        link.settimeout(3)
        link.connect((name, 8000))
        link.send(b"GET / HTTP/1.1\r\n\r\n")
        return json.loads(link.recv(4096).rpartition(b"\n")[2])


def write(name):
    row = f"{name}:{uuid.uuid4().hex[:12]}"
    login = {"user": "postgres", "password": SETTINGS["password"], "sslmode": "disable", "gssencmode": "disable"}
    with contextlib.closing(psycopg2.connect(host=name, **TIMEOUTS, **login)) as link:
        link.set_session(autocommit=True)
        cursor = link.cursor()
        cursor.execute(WRITE, (row,))
        service, release, files = cursor.fetchone()
    return {"service": service, "release": [release, "0", "0"], "row": row, "files": files}


def repeat(name, via):
    attempt = {
        "tcp": lambda: call(name, socket.SOCK_STREAM),
        "udp": lambda: call(name, socket.SOCK_DGRAM),
        "sql": lambda: write(name),
    }[via]
    while True:
        report = {"name": name, "via": via, "sent_at": time.time()}
        try:
            report |= attempt()
        except (OSError, ValueError, psycopg2.Error) as error:
            report["error"] = " ".join(str(error).split())[:200] or repr(error)
        with socket.socket(type=socket.SOCK_DGRAM) as link, contextlib.suppress(OSError):
            link.sendto(json.dumps(report).encode(), tuple(SETTINGS["report_to"]))
        threading.Event().wait(1)


for target in SETTINGS["targets"]:
    threading.Thread(target=repeat, args=target).start()
