"""A worker that posts each mail that is in the outbox at its start, and then deletes it: `mailer.py HOST PORT`."""

import contextlib
import http.client
import json
import sys
import threading
from pathlib import Path


def connect():
    """Try until the mail service can be reached. Nothing is sent before that, so a retry repeats no mail."""
    while True:
        link = http.client.HTTPConnection(sys.argv[1], int(sys.argv[2]), timeout=1)
        try:
            link.connect()
        except OSError:
            threading.Event().wait(0.2)
        else:
            link.sock.settimeout(None)
            return link


for mail in sorted(Path("/data/outbox").glob("*")):
    with contextlib.closing(connect()) as service:
        service.request("POST", "/", json.dumps({"title": mail.name}))
        service.getresponse()
    mail.unlink()
