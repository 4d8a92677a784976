"""The cheap services of the nights: a one-file server that misbehaves on request, and a scheduled job."""

from simulations.bench.system.incidents.flask_apps import worker_image
from simulations.bench.system.incidents.services import probe, service

FAULT_FILE = "/tmp/fault"
"""Holds the name of a fault, and on a second line what the server logs about it."""

SERVER = f"""
import http.server
import json
import threading
import urllib.request
from pathlib import Path

FAULT_FILE = Path("{FAULT_FILE}")
fault = line = ""

def read_fault():
    global fault, line
    if fault != "stuck" and FAULT_FILE.exists():
        fault, _, line = FAULT_FILE.read_text().partition("\\n")
    if fault == "stuck":
        FAULT_FILE.unlink(missing_ok=True)
    if fault == "crash":
        log.critical(line)
        os._exit(1)
    if fault == "memory":
        log.info(line)
        b"x" * 200_000_000

def page():
    if fault in ("errors", "stuck"):
        log.error(line)
        return 500, []
    if fault == "slow":
        time.sleep(5)
        log.warning(line)
    if backend := os.environ.get("BACKEND_URL"):
        urllib.request.urlopen(backend, timeout=2).close()
    row = {{"id": 1}} if fault == "bad-row" else {{"id": 1, "total": 12}}
    return 200, [row][: int(os.environ.get("PAGE_SIZE", "20"))]

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            status, rows = (200, []) if self.path == "/healthz" else page()
        except Exception:
            log.exception("GET %s failed", self.path)
            status, rows = 500, []
        body = json.dumps(rows).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, status):
        if self.path != "/healthz":
            log.info("GET %s %d", self.path, status)

read_fault()
server = http.server.ThreadingHTTPServer(("0.0.0.0", 8000), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
log.info("listening on port 8000")
while True:
    time.sleep(0.5)
    read_fault()
"""
JOB = """
import json
import urllib.request

with urllib.request.urlopen(os.environ["BACKEND_URL"], timeout=10) as response:
    log.info("exported a total of %d", sum(row["total"] for row in json.load(response)))
"""

FIRST, HARMLESS, FAILS_REQUESTS, FAILS_TO_START = "1.0", "1.1", "1.2", "1.3"
"""The releases of the server."""

IMAGES = (
    worker_image(f"server:{FIRST}", SERVER),
    worker_image(f"server:{HARMLESS}", SERVER.replace("listening on", "serving on")),
    worker_image(
        f"server:{FAILS_REQUESTS}",
        SERVER.replace("    return 200, [row]", '    row["currency"]\n    return 200, [row]'),
    ),
    worker_image(f"server:{FAILS_TO_START}", "import yaml\n" + SERVER),
    worker_image("export:1.0", JOB),
)


def web(name, release=FIRST, *, calls="", env=None, **keys):
    """A server with a domain, which gets requests all night. Each request also goes to the service that it `calls`."""
    env = dict(env or {})
    if calls:
        env["BACKEND_URL"] = f"http://{calls}:8000/"
    health = probe(http="/healthz", interval="3s")
    return service(name, f"server:{release}", **{"port": 8000, "health": health, "public": True, "env": env, **keys})


def backend(name, release=FIRST, **keys):
    return web(name, release, public=False, **keys)


def job(name, calls):
    return service(name, "export:1.0", schedule="* * * * *", env={"BACKEND_URL": f"http://{calls}:8000/"})
