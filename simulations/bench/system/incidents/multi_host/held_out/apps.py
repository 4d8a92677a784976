"""The applications of the held-out set: WSGI services of a parcel carrier, which log one line for each error."""

from datetime import timedelta

from simulations.bench.system.incidents.images import SERVER_IMAGES, SERVERS, Image
from tests.support.certificates import TestAuthority

SCHEMA = "CREATE TABLE scans (depot text, note text); INSERT INTO scans VALUES ('LHR', repeat('fragile ', 4000));\n"
SERVER = """\
import json
import os
import time

import handler


def log(level, message, **fields):
    entry = {"ts": time.strftime("%FT%TZ"), "level": level, "msg": message, **fields}
    is_json = os.environ.get("LOG_FORMAT") == "json"
    print(json.dumps(entry) if is_json else " ".join(f"{key}={json.dumps(value)}" for key, value in entry.items()))


def application(environ, start_response):
    status = "200 OK"
    if environ["PATH_INFO"] != "/healthz":
        try:
            handler.handle()
        except Exception as error:
            log("error", "request aborted", path=environ["PATH_INFO"], err=str(error).strip())
            status = "503 Service Unavailable"
    start_response(status, [])
    return [status.encode()]


log("warn", "cannot open /etc/geo/regions.mmdb: no such file or directory; region hints are off")
"""
TRACKER = """\
import os
from contextlib import closing

import psycopg2


def handle():
    with closing(psycopg2.connect(connect_timeout=2, options="-c lock_timeout=1s")) as link, link:
        link.cursor().execute(os.environ.get("QUERY", "INSERT INTO scans (depot) VALUES ('AMS')"))


if __name__ == "__main__":
    handle()
    print("done")
"""
DISPATCH = """\
import os

import redis

slots = redis.Redis(os.environ["SLOTS_HOST"], socket_timeout=2, socket_connect_timeout=2)


def handle():
    slots.set("manifest", bytes(20_000))
"""
CLIENT = """\
import os
import ssl
import urllib.error
import urllib.request

tls = ssl.create_default_context(cafile="/app/ca.pem")


def handle():
    url, body = os.environ["UPSTREAM"], os.environ.get("BODY", "").encode() or None
    try:
        urllib.request.urlopen(url, body, timeout=3, context=tls).close()
    except urllib.error.HTTPError as error:
        raise RuntimeError(f"{url} returned {error.code}: {error.read(200).decode()}") from None
    except OSError as error:
        raise RuntimeError(f"{url}: {error}") from None
"""
LABELS = """\
import uuid
from pathlib import Path


def handle():
    if int(Path("/app/next-number").read_text()) > 4_999_999:
        raise RuntimeError("waybill range 4000000-4999999 is used up; order a new block from the carrier")
    Path("/var/tmp", f"{uuid.uuid4().hex}.zpl").write_text("^XA^XZ")
"""
_AUTHORITY = TestAuthority("parcel services")
_CURRENT = b"".join(_AUTHORITY.certify("tariffs")).decode()
_EXPIRED = b"".join(_AUTHORITY.certify("tariffs", begins=timedelta(hours=-9), ends=timedelta(hours=-1))).decode()
_NGINX = next(image for image in SERVER_IMAGES if image.tag.startswith("nginx:"))


def _wsgi(tag, handler, files=None):
    command = ("gunicorn", "--bind", ":8000", "--threads", "8", "server")
    return Image(tag, command, {"server.py": SERVER, "handler.py": handler, **(files or {})})


IMAGES = (
    _wsgi("tracker:5", TRACKER),
    _wsgi("dispatch:2", DISPATCH),
    _wsgi("quotes:8", CLIENT, {"ca.pem": _AUTHORITY.pem.decode()}),
    _wsgi("labels:3", LABELS, {"next-number": "4999000"}),
    Image("tariffs:1", _NGINX.command, {**_NGINX.files, "tls.pem": _CURRENT, "old.pem": _EXPIRED}, SERVERS),
)
