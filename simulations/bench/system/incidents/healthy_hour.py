"""Run a healthy project with scanners, wrong passwords, a noisy log and harmless deploys. Any alert fails the run."""

import argparse
import http.client
import json
import random
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from simulations.bench.system.incidents.bench_node import add_node_options, bench_node
from simulations.bench.system.incidents.definition import Deploy, Restart
from simulations.bench.system.incidents.flask_apps import ITEMS, SCHEMA, flask_image
from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.incidents.project import Project
from simulations.bench.system.incidents.services import DATABASE_URL, domain, nginx, postgres, redis, web_app
from tests.support.http_client import fetch
from tests.support.waiting import pause

VIEWS = """
import itertools
import threading
import time
import redis
from flask import abort, request

sessions = redis.from_url(os.environ["REDIS_URL"])

@app.get("/")
def home():
    if sessions.incr("visits") % 10 == 0:
        log.warning("cache miss for the home page, rendering it again")
    return "welcome"

@app.post("/login")
def login():
    if request.get_data() != b"right":
        log.error("authentication failed for user admin: wrong password")
        abort(401)
    return "ok"

@app.get("/search")
def search():
    try:
        page = int(request.args["page"])
    except ValueError:
        log.exception("invalid page number, showing the first page")
        page = 1
    return jsonify(page=page)

def refresh_avatars():
    for user in itertools.count():
        time.sleep(45)
        try:
            open(f"/app/avatars/{user}.png").close()
        except OSError:
            log.exception("no avatar, using the default")

threading.Thread(target=refresh_avatars, daemon=True).start()
"""
IMAGES = tuple(flask_image(f"bakery:{tag}", f"{ITEMS}{VIEWS}\nVERSION = {tag}\n") for tag in (1, 2))

VISITS = {
    ("GET", "/", None): 40,
    ("GET", "/items", None): 20,
    ("GET", "/search?page=2", None): 15,
    ("GET", "/search?page=last", None): 1,
    ("GET", "/favicon.ico", None): 5,
    ("POST", "/login", b"right"): 12,
    ("POST", "/login", b"typo"): 3,
}
"""The method, path and body of ordinary requests, with their weights."""
PROBED_PATHS = ("/.env", "/.git/config", "/wp-login.php", "/admin", "/phpmyadmin/", "/actuator/health", "/backup.zip")
MISSING_PAGES = tuple(("GET", path, None) for path in PROBED_PATHS)
ODD_METHODS = tuple((method, "/", None) for method in ("POST", "PUT", "DELETE", "PROPFIND", "TRACE"))
WRONG_PASSWORDS = (("POST", "/login", b"123456"),)
ALL_SCANS = MISSING_PAGES + ODD_METHODS + WRONG_PASSWORDS
BURSTS = (WRONG_PASSWORDS, ODD_METHODS, MISSING_PAGES, ALL_SCANS)
BURST_S = 60.0
BURST_REQUESTS_PER_S = 5
ALERT_POLL_S = 15.0
PORT_OFFSET = 23
"""Gives the node its own service addresses, so that other benchmarks can run during the hour."""


def api(tag, banner):
    env = {"DATABASE_URL": DATABASE_URL, "REDIS_URL": "redis://redis:6379/0", "BANNER": banner}
    return web_app("api", f"bakery:{tag}", env=env, health={"http": "/healthz"})


def front(gzip):
    return nginx("front", f"listen 80;\ngzip {gzip};\nlocation / {{ proxy_pass http://api:8000; }}")


BASELINE = (postgres(SCHEMA), redis("redis"), api(1, "Bread"), front("off"))
CHANGES = (
    Deploy(api(1, "Cake"), waits=True),
    Deploy(front("on"), waits=True),
    Deploy(api(2, "Cake"), waits=True),
    Restart("api"),
)


class Visitors:
    """Sends the traffic, and collects the statuses and the alerts."""

    def __init__(self, project):
        self.statuses = Counter()
        self.alerts = set()
        self._project = project
        self._rng = random.Random(1)
        self._polled_at = 0.0

    def visit(self, duration_s, burst=()):
        """Send about two ordinary requests a second, an occasional scan, and many of the requests in `burst`."""
        ends_at = time.monotonic() + duration_s
        while time.monotonic() < ends_at:
            requests = self._rng.choices(list(VISITS), list(VISITS.values()), k=2)
            if burst:
                requests += self._rng.choices(burst, k=BURST_REQUESTS_PER_S)
            elif self._rng.random() < 0.2:
                requests.append(self._rng.choice(ALL_SCANS))
            for request in requests:
                self.statuses[self._send(*request)] += 1

            if time.monotonic() > self._polled_at + ALERT_POLL_S:
                self.poll_alerts()
            pause(1)

    def poll_alerts(self):
        """Print each new alert of the node, even one that is already resolved."""
        self._polled_at = time.monotonic()
        for alert in self._project.node.get("/v1/alerts?resolved=true").json()["alerts"]:
            occurrence = (alert["id"], alert["since_ms"])
            if occurrence not in self.alerts:
                self.alerts.add(occurrence)
                print(f"ALERT {json.dumps(alert)}", flush=True)

    def _send(self, method, path, body):
        headers = {"host": domain(self._project.name, self._rng.choice(("front", "api")))}
        try:
            return fetch(self._project.node.ingress, method, path, body=body, headers=headers).status
        except (OSError, http.client.HTTPException):
            return 0


def run_round(project, visitors, change, burst, duration_s):
    """Send the burst twice: in a quiet period, and just after the change."""
    ends_at = time.monotonic() + duration_s
    burst_s = min(BURST_S, duration_s / 6)
    visitors.visit(duration_s / 8)
    visitors.visit(burst_s, burst)
    visitors.visit(duration_s / 4)

    with ThreadPoolExecutor(1) as pool:
        rollout = pool.submit(project.perform, change)
        while not rollout.done():
            visitors.visit(1)
        rollout.result()

    visitors.visit(burst_s, burst)
    visitors.visit(ends_at - time.monotonic())


def main():
    parser = argparse.ArgumentParser(prog=f"python -m {__spec__.name}", description=__doc__)
    add_node_options(parser)
    parser.add_argument("--minutes", type=float, default=60.0)
    options = parser.parse_args()
    load_images(IMAGES)

    with bench_node(options, port_offset=PORT_OFFSET) as node:
        project = Project(node, "bakery")
        for service in BASELINE:
            project.deploy_and_wait(service)
        project.check_traffic({"front": "/items"})

        visitors = Visitors(project)
        for change, burst in zip(CHANGES, BURSTS, strict=True):
            run_round(project, visitors, change, burst, options.minutes * 60 / len(CHANGES))
            print(f"responses so far, by status: {dict(visitors.statuses)}", flush=True)
        visitors.poll_alerts()

    print(f"{len(visitors.alerts)} alerts in {options.minutes:g} minutes and {visitors.statuses.total()} requests")
    return int(bool(visitors.alerts))


if __name__ == "__main__":
    sys.exit(main())
