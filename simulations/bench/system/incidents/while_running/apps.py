"""The application of this set: a library's lending desk in Flask, with two common ways to log an error."""

from simulations.bench.system.incidents.images import Image

SCHEMA = "CREATE TABLE loans (id serial PRIMARY KEY, book text);\n"
GUNICORN = ("gunicorn", "--bind", "0.0.0.0:8000", "--threads", "8", "--access-logfile", "-", "app:app")

DESK = """\
import logging
import os
import time
from contextlib import closing
from datetime import datetime, timedelta

import psycopg2
import redis
from flask import Flask

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
app = Flask(__name__)


def query(statement):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection:
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor.fetchall()


@app.get("/healthz")
def healthz():
    return "ok"


@app.get("/lend")
def lend():
    return query("INSERT INTO loans (book) VALUES ('atlas') RETURNING id")


@app.get("/statistics")
def statistics():
    return query("SELECT count(*) FROM pg_sleep(0.6) LEFT JOIN loans ON true")


@app.get("/reserve")
def reserve():
    return {"position": redis.Redis(os.environ["QUEUE_HOST"], socket_timeout=2).rpush("reservations", "atlas")}


@app.get("/due")
def due():
    closing_time = datetime.strptime(os.environ["CLOSES_AT"], "%H:%M")
    return {"due": str(closing_time + timedelta(days=int(os.environ["LOAN_DAYS"])))}


@app.get("/export")
def export():
    time.sleep(1.5)
    return "done"
"""
WITHOUT_TRACEBACKS = """

@app.errorhandler(Exception)
def failed(error):
    app.logger.error("request failed with %s", type(error).__name__)
    return "sorry", 500
"""

IMAGES = (
    Image("desk:1", GUNICORN, {"app.py": DESK}),
    Image("desk:1-terse", GUNICORN, {"app.py": DESK + WITHOUT_TRACEBACKS}),
)
