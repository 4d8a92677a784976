"""The applications of the multi-host incidents: the shop's, the carrier's, and a few more."""

from simulations.bench.system.incidents import shop
from simulations.bench.system.incidents.images import Image
from simulations.bench.system.incidents.multi_host import carrier
from simulations.bench.system.incidents.services import PASSWORD

SCHEMA = f"{shop.SCHEMA}CREATE USER clerk PASSWORD '{PASSWORD}'; GRANT SELECT ON orders TO clerk;\n"
BASKET = """\
import json
import os
import urllib.request


def register(app):
    @app.get("/total")
    def total():
        with urllib.request.urlopen(os.environ["CATALOG_URL"], timeout=5) as response:
            return {"total": sum(product["price"] for product in json.load(response))}
"""
PREVIEWS = """\
import subprocess


def register(app):
    @app.get("/preview")
    def preview():
        subprocess.Popen(["cat", "/app/page.html"], stdout=subprocess.DEVNULL)
        return "queued"
"""
INDEXER = """\
import os

import redis

events = redis.Redis.from_url(os.environ["REDIS_URL"], socket_connect_timeout=2, socket_timeout=10)
print("indexer started")
while True:
    for batch in events.xreadgroup("indexers", "main", {"changes": ">"}, block=1000, noack=True):
        print("indexed", batch)
"""


IMAGES = (
    *(image for image in shop.IMAGES if image.tag in {"orders:3.0", "cart:1.2", "catalog:2.0", "mailer:0.9"}),
    *carrier.IMAGES,
    shop.shop_image("catalog:3.0", shop.CATALOG.replace('"price"', '"price_cents"')),
    shop.shop_image("basket:1.0", BASKET),
    shop.shop_image("previews:1.0", PREVIEWS, {"page.html": "news"}),
    Image("indexer:1.0", ("python3", "indexer.py"), {"indexer.py": INDEXER}),
)
