"""The code that the small Flask services and workers of the incidents have in common."""

from simulations.bench.system.incidents.images import Image

GUNICORN = ("gunicorn", "--bind", "0.0.0.0:8000", "--threads", "8", "--access-logfile", "-", "app:app")
SCHEMA = "CREATE TABLE items (id integer, name text); INSERT INTO items VALUES (1, 'kettle');\n"
APP = """\
import logging
import os

from flask import Flask, jsonify

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
log = logging.getLogger("app")
app = Flask("app")

@app.get("/healthz")
def healthz():
    return "ok"
"""
ITEMS = """
import contextlib
import psycopg2

@app.get("/items")
def items():
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection:
        cursor = connection.cursor()
        cursor.execute("select * from items")
        return jsonify(cursor.fetchall())
"""


def flask_image(tag, views):
    return Image(tag, GUNICORN, {"app.py": APP + views})


WORKER = """\
import logging
import os
import time

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
log = logging.getLogger("worker")
"""


def worker_image(tag, program):
    return Image(tag, ("python3", "worker.py"), {"worker.py": WORKER + program})
