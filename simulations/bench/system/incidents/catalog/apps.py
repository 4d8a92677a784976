"""The applications of the incidents: Flask services behind gunicorn, workers, jobs and the outside servers."""

from simulations.bench.system.incidents.flask_apps import APP, flask_image, worker_image
from simulations.bench.system.incidents.images import SERVERS, Image

SCHEMA = """\
CREATE TABLE orders (id serial PRIMARY KEY, note text);
CREATE TABLE wallets (id integer PRIMARY KEY, balance integer);
CREATE TABLE readings (at timestamptz, value integer) PARTITION BY RANGE (at);
CREATE TABLE readings_current PARTITION OF readings FOR VALUES FROM (MINVALUE) TO (MAXVALUE);
INSERT INTO orders (note) VALUES ('two loaves');
INSERT INTO wallets VALUES (1, 5000), (2, 5000);
CREATE MATERIALIZED VIEW bestsellers AS SELECT note, count(*) FROM orders GROUP BY note;
"""
QUERY = """
import contextlib
import psycopg2

def query(statement, **options):
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"], **options)) as connection, connection:
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []
"""

# Log formats, and what healthy services log.

JSON_LOGS = """
import json

class JsonFormatter(logging.Formatter):
    def format(self, record):
        fields = {"time": self.formatTime(record), "level": record.levelname.lower(), "msg": record.getMessage()}
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        return json.dumps(fields)

logging.root.handlers[0].setFormatter(JsonFormatter())
"""
LOGFMT = """
logging.root.handlers[0].setFormatter(logging.Formatter('ts=%(created)d level=%(levelname)s msg="%(message)s"'))
"""
NOISE = """
import itertools
import socket
from flask import request

log.warning("SENTRY_DSN is not set, so errors are not reported")
request_numbers = itertools.count(1)

@app.before_request
def log_routine_trouble():
    if request.path == "/healthz":
        return
    number = next(request_numbers)
    if number % 7 == 0:
        log.warning("the parameter per_page is deprecated, use limit")
    if number % 11 == 0:
        try:
            socket.create_connection(("127.0.0.1", 8125), timeout=1)
        except OSError as error:
            log.error("could not send metrics: %s", error)
    if number % 17 == 0:
        try:
            float("en-GB")
        except ValueError:
            log.exception("ignoring a malformed Accept-Language header")
"""
NEXT_RELEASE = '\nFOOTER = "Now open on Sundays"\n'

# Services that use Postgres.

ORDERS = """
@app.get("/orders")
def orders():
    return jsonify(query("select id, note from orders limit 20"))

@app.get("/order")
def order():
    return jsonify(query("insert into orders (note) values ('one loaf') returning id"))

@app.get("/attach")
def attach():
    note = "select string_agg(md5(random()::text), '') from generate_series(1, 400)"
    return jsonify(query(f"insert into orders (note) {note} returning id"))

@app.get("/bestsellers")
def bestsellers():
    return jsonify(query("select * from bestsellers"))
"""
ADDS_CURRENCY = """
log.info("applying migration 0014_order_currency")
query("alter table orders add column if not exists currency text not null")
"""
TRANSFERS = """
@app.get("/transfer")
def transfer():
    query("update wallets set balance = balance - 1 where id = 1; "
          "update wallets set balance = balance + 1 where id = 2")
    return "Sent"
"""
INTEREST = """
from psycopg2.errors import DeadlockDetected

for batch in range(1, 100_000):
    try:
        query("update wallets set balance = balance + 1 where id = 1; "
              "update wallets set balance = balance + 1 where id = 2", options="-c deadlock_timeout=10s")
    except DeadlockDetected:
        log.warning("batch %d is retried", batch)
    log.info("credited batch %d", batch)
    time.sleep(1)
"""
INTEREST_IN_REVERSE = (
    INTEREST.replace('id = 1; "', 'id = 2; select pg_sleep(0.8); "')
    .replace('id = 2", options', 'id = 1", options')
    .replace("    time.sleep(1)\n", "")
)
READINGS = """
@app.get("/reading")
def reading():
    try:
        query("insert into readings values (now(), 21)")
    except psycopg2.Error as error:
        log.error("dropped a reading: %s", error.diag.message_primary)
        return "Try again later", 503
    return "Stored"
"""
PREPARED = """
import psycopg2

connection = psycopg2.connect(os.environ["DATABASE_URL"])
connection.autocommit = True
connection.cursor().execute("prepare latest as select * from orders limit 20")

@app.get("/orders")
def orders():
    with connection.cursor() as cursor:
        cursor.execute("execute latest")
        return jsonify(cursor.fetchall())
"""
DUMP = """#!/bin/sh
set -eu
echo "dumping the database"
pg_dump "$DATABASE_URL" | gzip > /tmp/dump.sql.gz
echo "wrote $(wc -c < /tmp/dump.sql.gz) bytes"
"""

# Services that use Redis or etcd.

COUNTERS = """
import redis

store = redis.from_url(os.environ["REDIS_URL"], socket_timeout=3, retry_on_error=[redis.ConnectionError])

@app.get("/ticket")
def ticket():
    return jsonify(number=store.incr("tickets:issued"))

@app.get("/book")
def book():
    with store.lock("lock:calendar", blocking_timeout=1.5):
        return jsonify(booking=store.incr("bookings"))
"""
SNAPSHOT_READER = """
import json
import urllib.error
import urllib.request

def read_settings(**fields):
    body = json.dumps({"key": "c2V0dGluZ3M=", **fields}).encode()
    try:
        with urllib.request.urlopen(os.environ["ETCD_URL"] + "/v3/kv/range", body, timeout=5) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        raise RuntimeError(json.load(error)["message"]) from None

REVISION = read_settings()["header"]["revision"]

@app.get("/settings")
def settings():
    return jsonify(read_settings(revision=REVISION))
"""

# Services without a store.

COUPONS = """
import datetime
import itertools

ENDS = itertools.cycle([None, datetime.datetime(2099, 1, 1), None])

@app.get("/checkout")
def checkout():
    coupon_ends = next(ENDS)
    return jsonify(has_discount=coupon_ends is not None and coupon_ends > datetime.datetime.utcnow())
"""
OPENING_HOURS = """
import datetime
import zoneinfo

@app.get("/hours")
def hours():
    now = datetime.datetime.now(zoneinfo.ZoneInfo(os.environ.get("SHOP_TIME_ZONE", "UTC")))
    return jsonify(is_open=9 <= now.hour < 18)
"""
FACTORY = """
def create_app(application=app):
    return application

del app
"""
SLOW_REPORT = """
import time

@app.get("/report")
def report():
    time.sleep(2.2)
    return "Report"
"""
CATALOG = """
if hosts := os.environ.get("TRUSTED_HOSTS"):
    app.config["TRUSTED_HOSTS"] = hosts.split(",")

@app.errorhandler(400)
def reject(error):
    log.warning("rejected a request: %s", error.description)
    return error

@app.get("/v2/items")
def items():
    return jsonify(["lamp"])
"""
UPLOADER = """
import urllib.request

while True:
    log.info("uploading the next scan")
    urllib.request.urlopen(os.environ["ARCHIVE_URL"], b"s" * 1_200_000, timeout=10).close()
    log.info("uploaded 1200000 bytes")
    time.sleep(5)
"""
MAIL_SINK = """
import asyncore
import smtpd

class Sink(smtpd.SMTPServer):
    def process_message(self, *message, **options):
        log.info("queued 1 message")

Sink(("0.0.0.0", 2525), None)
asyncore.loop()
"""
CONTACT_FORM = """
import smtplib

@app.get("/contact")
def contact():
    with smtplib.SMTP(os.environ["SMTP_HOST"], 2525, local_hostname="web", timeout=3) as relay:
        relay.sendmail("form@example.com", "office@example.com", "Subject: Enquiry")
    return "Thank you"
"""

# Outside servers, and the services that call them. A file in /tmp makes a server misbehave.

SUPPLIER = """
from flask import request

def current_token():
    return "session-2" if os.path.exists("/tmp/tokens-expired") else "session-1"

@app.get("/token")
def token():
    return current_token()

@app.get("/v2/account")
def account():
    if request.headers["Authorization"] != "Bearer " + current_token():
        return jsonify(error="invalid_token", error_description="The access token expired"), 401
    return jsonify(credit=40)

@app.get("/v2/items")
def items():
    if os.path.exists("/tmp/retired"):
        return jsonify(message="API v2 was retired, use v3"), 410
    if os.path.exists("/tmp/full-catalog"):
        return (b" " * 1_000_000 for _ in range(150))
    return jsonify(["lamp"])
"""
CALLER = """
import urllib.request

@app.get("/items")
def items():
    headers = {"Authorization": "Bearer " + os.environ.get("SUPPLIER_TOKEN", "public")}
    call = urllib.request.Request(os.environ["SUPPLIER_URL"] + "/v2/items", headers=headers)
    with urllib.request.urlopen(call, timeout=5) as response:
        return response.read()
"""
KEEPS_TOKEN = """
import functools
import urllib.error
import urllib.request

@functools.cache
def token():
    with urllib.request.urlopen(os.environ["SUPPLIER_URL"] + "/token", timeout=5) as response:
        return response.read().decode()

@app.get("/credit")
def credit():
    headers = {"Authorization": "Bearer " + token()}
    call = urllib.request.Request(os.environ["SUPPLIER_URL"] + "/v2/account", headers=headers)
    try:
        with urllib.request.urlopen(call, timeout=5) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        log.error("the supplier responded with %d: %s", error.code, error.read().decode().strip())
        return "Bad gateway", 502
"""
FEED_IMPORT = """
import urllib.request

log.info("downloading the product feed")
with urllib.request.urlopen(os.environ["SUPPLIER_URL"] + "/v2/items", timeout=20) as response:
    feed = response.read()
log.info("imported %d bytes", len(feed))
"""
TLS_SUPPLIER = """
import http.server
import ssl
import subprocess

def issue(name, *options):
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
    subject = ["-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}"]
    subprocess.run(["openssl", "req", "-x509", *key, *subject, "-out", f"{name}.pem", *options], check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(f"{name}.pem", f"{name}.key")
    return context

issue("ca")
own = issue("api.courier.example", "-CA", "ca.pem", "-CAkey", "ca.key")
default = issue("edge.hosting.example", "-CA", "ca.pem", "-CAkey", "ca.key")

class Server(http.server.ThreadingHTTPServer):
    def get_request(self):
        connection, address = self.socket.accept()
        context = default if os.path.exists("/tmp/default-certificate") else own
        return context.wrap_socket(connection, server_side=True), address

Server(("0.0.0.0", 8443), http.server.SimpleHTTPRequestHandler).serve_forever()
"""
# The supplier makes its CA when it starts, so the image cannot contain it.
TLS_CALLER = """
import functools
import ssl
import urllib.request

URL = os.environ["SUPPLIER_URL"]

@functools.cache
def trust():
    with urllib.request.urlopen(URL + "/ca.pem", timeout=5, context=ssl._create_unverified_context()) as response:
        return ssl.create_default_context(cadata=response.read().decode())

@app.get("/track")
def track():
    with urllib.request.urlopen(URL, timeout=5, context=trust()):
        return "In transit"
"""


def dump_image(tag, script):
    return Image(tag, ("/app/dump.sh",), {"dump.sh": script}, SERVERS)


def configurable_image(tag, views):
    """A Flask service whose gunicorn takes its address and options from the environment."""
    return Image(tag, ("gunicorn", "--preload", "--access-logfile", "-", "app:app"), {"app.py": APP + views})


IMAGES = (
    flask_image("order-book:7.0", NOISE + QUERY + ORDERS),
    flask_image("order-book:7.1", NOISE + QUERY + ORDERS + NEXT_RELEASE),
    flask_image("order-desk:1.13", QUERY + ORDERS),
    flask_image("order-desk:1.14", QUERY + ADDS_CURRENCY + ORDERS),
    flask_image("order-list:1.0", JSON_LOGS + PREPARED),
    flask_image("wallet:1.0", QUERY + TRANSFERS),
    worker_image("interest:2.0", QUERY + INTEREST),
    worker_image("interest:2.1", QUERY + INTEREST_IN_REVERSE),
    flask_image("telemetry:1.0", LOGFMT + NOISE + QUERY + READINGS),
    dump_image("db-dump:3", DUMP),
    dump_image("db-dump:4", DUMP.replace("set -eu", "set -euo pipefail")),
    flask_image("front-desk:1.0", COUNTERS),
    flask_image("box-office:1.0", NOISE + COUNTERS),
    flask_image("tenant-settings:1.0", SNAPSHOT_READER),
    flask_image("coupons:5.3", JSON_LOGS + NOISE + COUPONS),
    flask_image("coupons:5.4", JSON_LOGS + NOISE + COUPONS.replace("utcnow()", "now(datetime.UTC)")),
    flask_image("opening-hours:1.8", OPENING_HOURS),
    flask_image("opening-hours:2.0", OPENING_HOURS + FACTORY),
    configurable_image("monthly-report:1.0", SLOW_REPORT),
    configurable_image("store-finder:1.0", OPENING_HOURS),
    flask_image("product-catalog:1.0", CATALOG),
    worker_image("scan-uploader:1.0", UPLOADER),
    worker_image("mail-sink:1.0", MAIL_SINK),
    flask_image("contact-form:1.0", NOISE + CONTACT_FORM),
    flask_image("supplier-api:1.0", SUPPLIER),
    flask_image("showroom:1.0", CALLER),
    flask_image("reorder:1.0", JSON_LOGS + NOISE + CALLER),
    flask_image("credit-check:1.0", LOGFMT + KEEPS_TOKEN),
    worker_image("feed-import:1.0", FEED_IMPORT),
    worker_image("courier-api:1.0", TLS_SUPPLIER),
    flask_image("parcel-tracking:3.0", TLS_CALLER),
    flask_image("parcel-tracking:3.1", TLS_CALLER + NEXT_RELEASE),
)
