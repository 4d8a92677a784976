"""Eight everyday incidents. `test_everyday_incidents.py` says what an operator needs to hear of each."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Exec, Incident, Stop
from simulations.bench.system.incidents.flask_apps import ITEMS, SCHEMA, flask_image
from simulations.bench.system.incidents.images import SERVERS, Image
from simulations.bench.system.incidents.services import DATABASE_URL, postgres, probe, psql, redis, service, web_app

LOGIN = """
TTL = int(os.environ["SESSION_TTL"])

@app.get("/items")
def items():
    return jsonify(ttl=TTL)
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

TRAFFIC = {"api": "/items"}
SMALL_VOLUME = {
    "kind": "volume",
    "source": "files",
    "target": "/srv/files",
    "driver_opts": {"type": "tmpfs", "device": "tmpfs", "o": "size=4m"},
}


def api(image, **keys):
    """The health check outwaits a lock, so that slow requests do not also make the replica unhealthy."""
    return web_app("api", image, health=probe(http="/healthz", timeout="10s"), **keys)


def login(session_ttl):
    return api("login-api:1.0", env={"SESSION_TTL": session_ttl, "LOG_LEVEL": "info", "THEME": "light"})


DATABASE = postgres(SCHEMA, command=["postgres", "-c", "log_lock_waits=on", "-c", "shared_buffers=16MB"])
ITEMS_API = api("items-api:1.0", env={"DATABASE_URL": DATABASE_URL})
NIGHTLY = service("nightly", "invoice-export:1.0", schedule="* * * * *", env={"DATABASE_URL": DATABASE_URL})
HOLD_LOCK = psql("begin; lock table items; select pg_sleep(8); commit")

INCIDENTS = (
    Incident(
        name="login",
        project="login",
        baseline=(login("1800"),),
        steps=(Deploy(login("30m")),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="api",
        proof="invalid literal for int",
        traffic=TRAFFIC,
    ),
    Incident(
        name="billing",
        project="billing",
        baseline=(DATABASE, ITEMS_API),
        steps=(Exec("db", psql("alter user postgres password 'x'")),),
        causes=(CauseKind.AUTHENTICATION,),
        root="api",
        proof="password authentication failed",
        traffic=TRAFFIC,
    ),
    Incident(
        name="cart",
        project="cart",
        baseline=(redis("redis"), api("cart-api:1.0", env={"REDIS_URL": "redis://redis:6379/0"})),
        steps=(Stop("redis"),),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        root="redis",
        affected="api",
        proof=r"redis\.exceptions",
        traffic=TRAFFIC,
    ),
    Incident(
        name="store",
        project="store",
        baseline=(api("store-api:1.4"),),
        steps=(Deploy(api("store-api:1.5")),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="api",
        proof="KeyError: 'grand_total'",
        traffic={"api": "/checkout"},
    ),
    Incident(
        name="search",
        project="search",
        baseline=(DATABASE, ITEMS_API),
        steps=(Exec("db", f"(while {HOLD_LOCK}; do :; done) > /dev/null 2>&1 &"),),
        causes=(CauseKind.LOCKED,),
        root="db",
        affected="api",
        proof="still waiting for AccessShareLock",
        traffic=TRAFFIC,
    ),
    Incident(
        name="uploads",
        project="uploads",
        baseline=(api("uploads-api:1.0", mounts=[SMALL_VOLUME]),),
        steps=(Exec("api", "! head -c 5M /dev/zero > /srv/files/archive.tar"),),
        causes=(CauseKind.DISK_FULL,),
        root="api",
        proof="No space left on device",
        traffic=TRAFFIC,
    ),
    Incident(
        name="thumbs",
        project="thumbs",
        baseline=(api("thumbs-api:1.0", resources={"memory": "96Mi"}),),
        steps=(),  # the requests break it
        causes=(CauseKind.OUT_OF_MEMORY,),
        root="api",
        proof="SIGKILL|out of memory",
        traffic={"api": "/render"},
    ),
    Incident(
        name="reports",
        project="reports",
        baseline=(DATABASE, NIGHTLY),
        steps=(Exec("db", psql("alter table items rename column name to title")),),
        causes=(CauseKind.SCHEMA_MISMATCH,),
        root="nightly",
        proof="column .*name.* does not exist",
    ),
)
