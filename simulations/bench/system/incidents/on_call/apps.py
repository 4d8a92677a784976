"""The applications of the on-call set: Flask services behind gunicorn, and background workers."""

from simulations.bench.system.incidents.everyday.apps import flask_image
from simulations.bench.system.incidents.images import Image

SCHEMA = "CREATE TABLE guests (id integer, phone text); INSERT INTO guests VALUES (1, '555-0100');\n"

GUESTS = """
import contextlib
import psycopg2

@app.get("/list")
def guests():
    options = "-c search_path=" + os.environ.get("TENANT_SCHEMA", "public")
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"], options=options)) as connection:
        cursor = connection.cursor()
        cursor.execute("select id, phone from guests")
        return jsonify(cursor.fetchall())
"""
NOTES = """
import contextlib
import sqlite3

@app.get("/list")
def notes():
    with contextlib.closing(sqlite3.connect("/data/notes.db")) as connection, connection:
        connection.execute("create table if not exists views (at text)")
        connection.execute("insert into views values (datetime())")
    return jsonify([])
"""
SCORES = """
import redis

store = redis.from_url(os.environ["REDIS_URL"], decode_responses=True)

@app.get("/list")
def scores():
    return jsonify(store.lrange("leaders", 0, 9))
"""
RECEIPTS = """
@app.get("/list")
def receipts():
    with open("/var/spool/receipt.txt", "w", encoding=os.environ.get("PRINTER_CHARSET", "utf-8")) as file:
        file.write("Total: 12 \\u20ac")
    return "printed"
"""
QUOTES = """
import urllib.request

@app.get("/list")
def quotes():
    url = os.environ["PROVIDER_URL"] + "/v2/quotes"
    log.info("fetching %s", url)
    with urllib.request.urlopen(url, timeout=5) as response:
        return response.read()
"""
PROVIDER = """
@app.get("/v2/quotes")
def quotes():
    if os.path.exists("/tmp/maintenance"):
        return "Down for maintenance", 503
    return jsonify([4.2])
"""
MEMBERS = """
from flask import abort, request

@app.get("/list")
def members():
    audience = request.args["ticket"].partition(".")[0]
    if audience != os.environ["TOKEN_AUDIENCE"]:
        log.warning("ticket rejected: it was issued for %s", audience)
        abort(401)
    return jsonify(["ada"])
"""
TIMETABLE = """
@app.get("/list")
def departures():
    return jsonify(["08:15"])
"""
REMINDERS = """
import datetime
import threading
import time

def send_reminders():
    while True:
        time.sleep(5)
        due = datetime.datetime.now() + datetime.timedelta(hours=24)
        log.info("sent the reminders that are due by %s", due)

threading.Thread(target=send_reminders, name="reminders", daemon=True).start()
"""

WORKER = """\
import logging
import os
import time

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
log = logging.getLogger("worker")
"""
IMPORTER = """
import psycopg2

pool = []
while True:
    try:
        while len(pool) < int(os.environ["PARALLELISM"]):
            pool.append(psycopg2.connect(os.environ["DATABASE_URL"]))
    except psycopg2.OperationalError:
        pass
    log.info("importing with %d workers", len(pool))
    time.sleep(3)
"""
BACK_OFFICE = """
import psycopg2

MIGRATIONS = {}
with psycopg2.connect(os.environ["DATABASE_URL"]) as connection:
    for name, statement in MIGRATIONS.items():
        connection.cursor().execute(statement)
        log.info("applied migration %s", name)
log.info("ready")
time.sleep(86400)
"""
MIGRATIONS = '{"0007_contact_details": "alter table guests drop column if exists phone"}'
INDEXER = """
import itertools
import sqlite3

connection = sqlite3.connect("/data/notes.db")
connection.execute("create table if not exists terms (note integer)")
for note in itertools.count(1):
    connection.execute("insert into terms values (?)", (note,))
    if note % int(os.environ["COMMIT_EVERY"]) == 0:
        connection.commit()
    log.info("indexed note %d", note)
    time.sleep(3)
"""
RANKER = """
import redis

store = redis.from_url(os.environ["REDIS_URL"])
while True:
    store.pipeline().delete("leaders").rpush("leaders", "ada").execute()
    log.info("published the ranking")
    time.sleep(3)
"""
WEBHOOKS = """
import json
import threading
import redis

queue = redis.from_url(os.environ["REDIS_URL"])

def consume():
    while True:
        _, message = queue.blpop("hooks")
        log.info("delivered hook %s", json.loads(message)["id"])

threading.Thread(target=consume, daemon=True).start()
while True:
    queue.rpush("hooks", json.dumps({"id": int(time.time())}))
    time.sleep(3)
"""


def worker_image(tag, program):
    return Image(tag, ("python3", "worker.py"), {"worker.py": WORKER + program})


IMAGES = (
    flask_image("guests:1.0", GUESTS),
    flask_image("notes:1.0", NOTES),
    flask_image("scores:1.0", SCORES),
    flask_image("receipts:1.0", RECEIPTS),
    flask_image("quotes:1.0", QUOTES),
    flask_image("quotes:1.1", QUOTES + '\nVERSION = "1.1"\n'),
    flask_image("provider:1.0", PROVIDER),
    flask_image("members:1.0", MEMBERS),
    flask_image("timetable:1.0", TIMETABLE),
    flask_image("timetable:1.1", TIMETABLE.replace("app.get", "app.post")),
    flask_image("timetable:1.2", "\nimport icalendar\n" + TIMETABLE),
    flask_image("appointments:2.0", TIMETABLE + REMINDERS),
    flask_image("appointments:2.1", TIMETABLE + REMINDERS.replace("hours=24", "months=1")),
    worker_image("guest-importer:1.0", IMPORTER),
    worker_image("back-office:3.0", BACK_OFFICE),
    worker_image("back-office:3.1", BACK_OFFICE.replace("{}", MIGRATIONS)),
    worker_image("note-indexer:1.0", INDEXER),
    worker_image("ranker:1.0", RANKER),
    worker_image("ranker:2.0", RANKER.replace('rpush("leaders", "ada")', 'zadd("leaders", {"ada": 7})')),
    worker_image("webhooks:1.0", WEBHOOKS),
)
