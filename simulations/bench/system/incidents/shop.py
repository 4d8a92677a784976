"""A small shop of Flask services, in working and faulty releases, which several benchmarks and tests deploy."""

from simulations.bench.system.incidents.flask_apps import GUNICORN
from simulations.bench.system.incidents.images import ForeignBinary, Image
from simulations.bench.system.incidents.services import DATABASE_URL, postgres, web_app

SCHEMA = "CREATE TABLE orders (id serial PRIMARY KEY, total integer); INSERT INTO orders (total) VALUES (1999);\n"
APP = """\
import importlib
import logging

from flask import Flask

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s [%(name)s] %(message)s")
app = Flask(__name__)
importlib.import_module("views").register(app)


@app.get("/healthz")
def healthz():
    return "ok"
"""
CATALOG = """\
import logging
import os

log = logging.getLogger("catalog")
SESSION_KEY = os.environ["SESSION_KEY"]
PRODUCTS = [{"name": "kettle", "price": 2900, "discount": None}, {"name": "mug", "price": 700, "discount": 100}]


def register(app):
    app.secret_key = SESSION_KEY

    @app.get("/products")
    def products():
        return [{"name": product["name"], "price": product["price"]} for product in PRODUCTS]
"""
CATALOG_WITH_PAYMENTS = CATALOG.replace("import os\n", "import os\n\nimport stripe\n")
ORDERS = """\
import os
from contextlib import closing

import psycopg2


def connect():
    options = {}
    if path := os.environ.get("DATABASE_PASSWORD_FILE"):
        with open(path) as file:
            options["password"] = file.read().strip()
    return psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=3, **options)


def register(app):
    connect().close()

    @app.get("/orders")
    def orders():
        with closing(connect()) as connection, connection.cursor() as cursor:
            cursor.execute("SELECT id, total FROM orders")
            return cursor.fetchall()
"""
ORDERS_WITH_POOL = (
    ORDERS.replace("import psycopg2\n", "import psycopg2.pool\n")
    .replace("connect().close()", 'pool = psycopg2.pool.ThreadedConnectionPool(1, 200, os.environ["DATABASE_URL"])')
    .replace("closing(connect())", "pool.getconn()")
)
CART = """\
import os

import redis

store = redis.Redis.from_url(os.environ["REDIS_URL"], socket_connect_timeout=2)


def register(app):
    @app.get("/cart")
    def cart():
        return {"views": store.incr("views")}
"""
MAILER = """\
import logging
import os

import redis

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
queue = redis.Redis.from_url(os.environ["REDIS_URL"], socket_connect_timeout=2, socket_timeout=5)
logging.info("waiting for jobs")
while True:
    if job := queue.blpop("mail", timeout=1):
        logging.info("sent %s", job[1])
"""
EXPORTER = "#!/bin/sh\nexec python3 -m http.server 9100\n"


def shop_image(tag, views, files=None):
    return Image(tag, GUNICORN, {"app.py": APP, "views.py": views, **(files or {})})


IMAGES = (
    shop_image("catalog:2.0", CATALOG),
    shop_image("catalog:2.1", CATALOG_WITH_PAYMENTS),
    shop_image("orders:3.0", ORDERS),
    shop_image("orders:3.2", ORDERS_WITH_POOL),
    shop_image("cart:1.2", CART),
    Image("mailer:0.9", ("python3", "mailer.py"), {"mailer.py": MAILER}),
    Image("exporter:0.4", ("/usr/local/bin/exporter",), {"/usr/local/bin/exporter": EXPORTER}),
    Image("exporter:0.5", ("/usr/local/bin/exporter",), {"/usr/local/bin/exporter": ForeignBinary()}),
)
DB = postgres(SCHEMA)
PROXY = "listen 80;\nlocation / { proxy_pass http://api:8000; }"
STATIC = "listen 80;\nlocation / { return 200 'welcome'; }"


def catalog(version="2.0", **keys):
    return web_app("web", f"catalog:{version}", **{"env": {"LOG_LEVEL": "info", "SESSION_KEY": "f3a9c1d7e5"}, **keys})


def orders(version="3.0", url=DATABASE_URL, **keys):
    return web_app("api", f"orders:{version}", **{"env": {"DATABASE_URL": url}, **keys})


def cart(url):
    return web_app("cart", "cart:1.2", env={"REDIS_URL": url})
