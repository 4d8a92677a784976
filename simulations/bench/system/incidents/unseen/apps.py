"""The applications of the unseen set: Flask services behind gunicorn, workers, and the outside servers they call."""

from simulations.bench.system.incidents.development.apps import GUNICORN
from simulations.bench.system.incidents.everyday.apps import APP, flask_image
from simulations.bench.system.incidents.images import Image
from simulations.bench.system.incidents.on_call.apps import worker_image
from simulations.bench.system.incidents.services import PASSWORD

SCHEMA = f"""\
CREATE TABLE customers (id integer PRIMARY KEY, email text, closed_on date);
CREATE TABLE invoices (id serial PRIMARY KEY, customer_id integer REFERENCES customers, memo text);
CREATE TABLE stock (sku text PRIMARY KEY, reserved integer);
CREATE TABLE migration_lock (is_locked boolean);
INSERT INTO customers VALUES (1, 'mina@example.com', NULL);
INSERT INTO invoices (customer_id, memo) VALUES (1, 'January');
INSERT INTO stock VALUES ('A-100', 0);
INSERT INTO migration_lock VALUES (false);
CREATE ROLE webapp LOGIN PASSWORD '{PASSWORD}' IN ROLE pg_read_all_data;
"""

# Services that use Postgres.

QUERY = """
import contextlib
import psycopg2

def query(statement, **options):
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"], **options)) as connection, connection:
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []
"""
INVOICES = """
@app.get("/invoices")
def invoices():
    customer = "select id from customers where email = 'mina@example.com'"
    return jsonify(query(f"select id, memo from invoices where customer_id = ({customer})"))
"""
MIGRATES_AT_START = """
if not query("update migration_lock set is_locked = true where not is_locked returning 1"):
    raise RuntimeError("Migration table is already locked")
log.info("the schema is up to date")
query("update migration_lock set is_locked = false")
"""
RESERVATIONS = """
@app.get("/reserve")
def reserve():
    statement = "update stock set reserved = reserved + 1 where sku = 'A-100' returning reserved"
    return jsonify(query(statement, options="-c lock_timeout=4s"))
"""
BOOKMARKS = """
query("create table if not exists bookmarks (url text)")

@app.get("/bookmarks")
def bookmarks():
    return jsonify(query("select url from bookmarks"))
"""
POOLED = """
from psycopg2.pool import ThreadedConnectionPool

pool = ThreadedConnectionPool(2, 10, os.environ["DATABASE_URL"])

@app.get("/invoices")
def invoices():
    connection = pool.getconn()
    with connection, connection.cursor() as cursor:
        cursor.execute("select id, memo from invoices")
        rows = cursor.fetchall()
    pool.putconn(connection)
    return jsonify(rows)
"""
ONE_CONNECTION = """
import psycopg2
from flask import request

connection = psycopg2.connect(os.environ["DATABASE_URL"])

@app.get("/invoices")
def invoices():
    with connection.cursor() as cursor:
        cursor.execute("select id, memo from invoices limit %s", (request.args.get("limit", "20"),))
        rows = cursor.fetchall()
    connection.commit()
    return jsonify(rows)
"""
STATEMENTS = """
while True:
    log.info("loading the invoices")
    invoices = query("select id, memo from invoices")
    log.info("wrote the statements for %d invoices", len(invoices))
    del invoices
    time.sleep(5)
"""
PURGE = """
purged = query("delete from customers where closed_on < current_date - 90 returning id")
log.info("purged %d closed accounts", len(purged))
"""

# Services that use Redis or etcd.

REDIS = """
import redis

store = redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
"""
ONLINE_USERS = """
@app.get("/online")
def online():
    return jsonify(store.keys("presence:*"))
"""
LABELS = """
import uuid

@app.get("/label")
def label():
    job = uuid.uuid4().hex
    store.rpush("labels", job)
    result = store.blpop(f"result:{job}", timeout=4)
    if result is None:
        raise TimeoutError(f"no result for job {job} after 4 s; {store.llen('labels')} jobs are queued")
    return result[1]
"""
LABEL_PRINTER = """
while True:
    _, job = store.blpop("labels")
    store.rpush(f"result:{job}", "label.pdf")
    log.info("finished job %s", job)
"""
PRICES = """
@app.get("/price")
def price():
    rates = store.get("rates")
    if rates is None:
        log.error("cannot convert the price: the exchange rates have expired")
        return "Prices are unavailable", 503
    return rates
"""
RATE_FETCHER = """
import urllib.request

while True:
    log.info("downloading the exchange rates")
    with urllib.request.urlopen(os.environ["PARTNER_URL"] + "/v1/latest") as response:
        store.set("rates", response.read(), ex=15)
    log.info("stored the exchange rates")
    time.sleep(3)
"""
FLAGS_V2 = """
import urllib.request

@app.get("/flags")
def flags():
    with urllib.request.urlopen(os.environ["ETCD_URL"] + "/v2/keys/?recursive=true", timeout=5) as response:
        return response.read()
"""
FLAGS_V3 = """
import base64
import json
import urllib.error
import urllib.request

@app.get("/flags")
def flags():
    body = json.dumps({"key": base64.b64encode(b"flags").decode()}).encode()
    try:
        with urllib.request.urlopen(os.environ["ETCD_URL"] + "/v3/kv/range", body, timeout=5) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        raise RuntimeError(error.read().decode()) from None
"""

# Services that keep files.

VISITS = """
import contextlib
import sqlite3

def connect():
    return contextlib.closing(sqlite3.connect("/data/visits.db"))

with connect() as connection:
    connection.execute("create table if not exists visits (at text)")

@app.get("/visit")
def visit():
    with connect() as connection, connection:
        connection.execute("insert into visits values (datetime())")
        return jsonify(connection.execute("select count(*) from visits").fetchone())
"""
CSV_IMPORTER = """
import csv
from pathlib import Path

while True:
    for path in sorted(Path("/inbox").glob("*.csv")):
        log.info("importing %s", path)
        with path.open(encoding="utf-8") as file:
            log.info("imported %d rows", len(list(csv.DictReader(file))))
        path.unlink()
    log.info("the inbox is empty")
    time.sleep(4)
"""
PUBLISHER = """
import tempfile

while True:
    with open("/srv/site/index.new", "w") as file:
        file.write("<h1>Today's programme</h1>")
    os.replace(file.name, "/srv/site/index.html")
    log.info("published 1 page")
    time.sleep(4)
"""
PUBLISHER_WITH_TEMPORARY_FILE = PUBLISHER.replace(
    'open("/srv/site/index.new", "w")', 'tempfile.NamedTemporaryFile("w", dir="/srv/site", delete=False)'
)

# Services without a store.

MENU = """
from flask import render_template_string

@app.get("/basket")
def basket():
    return jsonify([])

@app.get("/menu")
def menu():
    return render_template_string('''<a href="{{ url_for('basket') }}">Your order</a>''')
"""
OLD_WERKZEUG_IMPORT = "\nfrom werkzeug.urls import url_quote\n"
START_SCRIPT = f"#!/bin/sh\nexec {' '.join(GUNICORN)}\n"
ACCOUNT = """
from flask import make_response

PERMISSIONS = ["account.read"]

@app.get("/account")
def account():
    response = make_response("Your account")
    response.set_cookie("permissions", "|".join(PERMISSIONS))
    return response
"""
ACCOUNT_WITH_LARGE_COOKIE = ACCOUNT.replace('["account.read"]', '[f"team.{team}.read" for team in range(400)]')
SIGN_UP = """
from werkzeug.security import generate_password_hash

@app.get("/signup")
def sign_up():
    generate_password_hash("correct horse")
    return "Welcome"
"""
PDF_RENDERER = """
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

def record_pid():
    Path("/tmp/renderer.pid").write_text(str(os.getpid()))

def render(title):
    return f"%PDF-1.7 {title}"

renderers = ProcessPoolExecutor(1, initializer=record_pid)

@app.get("/contract")
def contract():
    return renderers.submit(render, "Contract").result()
"""

# Outside servers, and the services that call them. A file in /tmp makes a server misbehave.

PARTNER = """
import time

@app.get("/v1/latest")
def latest():
    if os.path.exists("/tmp/stall-once"):
        os.remove("/tmp/stall-once")
        time.sleep(86400)
    if os.path.exists("/tmp/key-revoked"):
        return jsonify(error="invalid_api_key"), 401
    if os.path.exists("/tmp/bot-check"):
        return "<!DOCTYPE html><title>Just a moment...</title>"
    return jsonify(items=[1.08])
"""
FORECAST = """
import json
import urllib.request

@app.get("/forecast")
def forecast():
    with urllib.request.urlopen(os.environ["PARTNER_URL"] + "/v1/latest", timeout=5) as response:
        return jsonify(json.load(response)["items"])
"""
CONTACT_SYNC = """
import json
import urllib.request

url = os.environ["PARTNER_URL"] + "/v1/latest"
request = urllib.request.Request(url, headers={"Authorization": "Bearer " + os.environ["CRM_API_KEY"]})
while True:
    log.info("fetching contacts from %s", url)
    with urllib.request.urlopen(request, timeout=5) as response:
        log.info("synchronized %d contacts", len(json.load(response)["items"]))
    time.sleep(4)
"""
MAIL_RELAY = """
import asyncore
import smtpd

class Relay(smtpd.SMTPServer):
    def process_message(self, *message, **options):
        if os.path.exists("/tmp/over-quota"):
            return "550 5.4.5 Daily user sending limit exceeded"

Relay(("0.0.0.0", 2525), None)
asyncore.loop()
"""
LOGIN_LINKS = """
import smtplib

@app.get("/login-link")
def send_login_link():
    with smtplib.SMTP(os.environ["SMTP_SERVER"], local_hostname="app", timeout=5) as relay:
        relay.sendmail("login@example.com", "mina@example.com", "Subject: Your link")
    return "Check your inbox"
"""


def scripted_image(tag, script):
    """A Flask service that is started by a shell script."""
    return Image(tag, ("/app/start.sh",), {"app.py": APP + MENU, "start.sh": script})


IMAGES = (
    flask_image("invoicing:1.0", QUERY + INVOICES),
    flask_image("invoicing:1.1", QUERY + INVOICES + '\nRELEASE = "1.1"\n'),
    flask_image("bookkeeping:5.2", QUERY + MIGRATES_AT_START + INVOICES),
    flask_image("reservations:1.0", QUERY + RESERVATIONS),
    flask_image("bookmarks:1.0", QUERY + BOOKMARKS),
    flask_image("receivables:2.3", POOLED),
    flask_image("receivables:2.4", POOLED.replace("    pool.putconn(connection)\n", "")),
    flask_image("client-portal:1.0", ONE_CONNECTION),
    worker_image("statements:1.0", QUERY + STATEMENTS),
    worker_image("account-purge:1.0", QUERY + PURGE),
    flask_image("presence:1.0", REDIS + ONLINE_USERS),
    flask_image("shipping-labels:1.0", REDIS + LABELS),
    worker_image("label-printer:1.0", REDIS + LABEL_PRINTER),
    flask_image("price-display:1.0", REDIS + PRICES),
    worker_image("rate-fetcher:1.0", REDIS + RATE_FETCHER),
    flask_image("feature-flags:0.8", FLAGS_V2),
    flask_image("feature-flags:1.0", FLAGS_V3),
    flask_image("visit-counter:1.0", VISITS),
    worker_image("csv-importer:1.0", CSV_IMPORTER),
    worker_image("site-publisher:1.6", PUBLISHER),
    worker_image("site-publisher:1.7", PUBLISHER_WITH_TEMPORARY_FILE),
    flask_image("menu:3.0", MENU),
    flask_image("menu:3.1", MENU.replace("def basket", "def show_basket")),
    flask_image("menu:3.2", OLD_WERKZEUG_IMPORT + MENU),
    scripted_image("takeaway:1.4", START_SCRIPT),
    scripted_image("takeaway:1.5", START_SCRIPT.replace("\n", "\r\n")),
    flask_image("my-account:4.0", ACCOUNT),
    flask_image("my-account:4.1", ACCOUNT_WITH_LARGE_COOKIE),
    flask_image("sign-up:1.0", SIGN_UP),
    flask_image("contracts:1.0", PDF_RENDERER),
    flask_image("partner-api:1.0", PARTNER),
    flask_image("forecast:2.0", FORECAST),
    flask_image("forecast:2.1", FORECAST + '\nRELEASE = "2.1"\n'),
    worker_image("contact-sync:1.0", CONTACT_SYNC),
    worker_image("mail-relay:1.0", MAIL_RELAY),
    flask_image("login-links:1.0", LOGIN_LINKS),
)
