"""WSGI services of a parcel carrier, which log one line for each error."""

from simulations.bench.system.incidents.images import Image
from simulations.bench.system.incidents.services import PASSWORD, nginx, postgres, redis, web_app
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
TRACKER_HANDLER = """\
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
DISPATCH_HANDLER = """\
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
_AUTHORITY = TestAuthority("parcel services")


def _wsgi(tag, handler, files=None):
    command = ("gunicorn", "--bind", ":8000", "--threads", "8", "server")
    return Image(tag, command, {"server.py": SERVER, "handler.py": handler, **(files or {})})


IMAGES = (
    _wsgi("tracker:5", TRACKER_HANDLER),
    _wsgi("dispatch:2", DISPATCH_HANDLER),
    _wsgi("quotes:8", CLIENT, {"ca.pem": _AUTHORITY.pem.decode()}),
)
LEDGER = postgres(SCHEMA, "ledger")
LOGIN = {"PGHOST": "ledger", "PGUSER": "postgres", "PGPASSWORD": PASSWORD}
TRACKER = web_app("tracker", "tracker:5", env=LOGIN)
SLOTS = redis("slots", volumes=["slots:/data"])
DISPATCH = web_app("dispatch", "dispatch:2", env={"SLOTS_HOST": "slots", "LOG_FORMAT": "json"})


def network(name):
    return {"networks": {"link": {"name": name}}}


def edge(upstream):
    return nginx("edge", f"listen 80;\nlocation / {{ proxy_pass http://{upstream}:8000; }}")


def quotes(upstream, **env):
    return web_app("quotes", "quotes:8", env={"UPSTREAM": upstream, **env})
