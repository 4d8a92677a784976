"""The applications of the everyday set: small Flask services behind gunicorn."""

from simulations.bench.system.incidents.development.apps import GUNICORN
from simulations.bench.system.incidents.images import SERVERS, Image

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
LOGIN = """
TTL = int(os.environ["SESSION_TTL"])

@app.get("/items")
def items():
    return jsonify(ttl=TTL)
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
CART = """
import redis

counters = redis.from_url(os.environ["REDIS_URL"], socket_timeout=2)

@app.get("/items")
def items():
    return jsonify(visits=counters.incr("visits"))
"""
STORE = """
CART = {"total": 12}

@app.get("/items")
def items():
    return jsonify([1])

@app.get("/checkout")
def checkout():
    return jsonify(pay=CART["total"])
"""
UPLOADS = """
import uuid

@app.get("/items")
def items():
    with open(f"/srv/files/{uuid.uuid4().hex[:8]}.jpg", "wb") as file:
        file.write(b"x" * 2000)
    return "saved"
"""
THUMBS = """
CACHE = []

@app.get("/items")
def items():
    return "ok"

@app.get("/render")
def render():
    log.info("rendering poster.tiff at 12000x9000, cache holds %d images", len(CACHE))
    CACHE.append(b"x" * 20_000_000)
    return "done"
"""
EXPORT = "echo exporting invoices; psql -v ON_ERROR_STOP=1 $DATABASE_URL -c 'select id, name from items'"


def flask_image(tag, views):
    return Image(tag, GUNICORN, {"app.py": APP + views})


IMAGES = (
    flask_image("login-api:1.0", LOGIN),
    flask_image("items-api:1.0", ITEMS),
    flask_image("cart-api:1.0", CART),
    flask_image("store-api:1.4", STORE),
    flask_image("store-api:1.5", STORE.replace('CART["total"]', 'CART["grand_total"]')),
    flask_image("uploads-api:1.0", UPLOADS),
    flask_image("thumbs-api:1.0", THUMBS),
    Image("invoice-export:1.0", ("sh", "-c", EXPORT), layers=SERVERS),
)
