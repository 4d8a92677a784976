"""Eight everyday incidents. `tests/system/test_everyday_incidents.py` says what an operator needs to hear of each."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Exec, Incident, Stop
from simulations.bench.system.incidents.everyday import apps
from simulations.bench.system.incidents.services import DATABASE_URL, postgres, probe, redis, service, web_app

ITEMS = {"api": "/items"}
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


def psql(statements):
    return f'psql -U postgres -v ON_ERROR_STOP=1 -c "{statements}"'


DATABASE = postgres(apps.SCHEMA, command=["postgres", "-c", "log_lock_waits=on", "-c", "shared_buffers=16MB"])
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
        traffic=ITEMS,
    ),
    Incident(
        name="billing",
        project="billing",
        baseline=(DATABASE, ITEMS_API),
        steps=(Exec("db", psql("alter user postgres password 'x'")),),
        causes=(CauseKind.AUTHENTICATION,),
        root="api",
        proof="password authentication failed",
        traffic=ITEMS,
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
        traffic=ITEMS,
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
        traffic=ITEMS,
    ),
    Incident(
        name="uploads",
        project="uploads",
        baseline=(api("uploads-api:1.0", mounts=[SMALL_VOLUME]),),
        steps=(Exec("api", "! head -c 5M /dev/zero > /srv/files/archive.tar"),),
        causes=(CauseKind.DISK_FULL,),
        root="api",
        proof="No space left on device",
        traffic=ITEMS,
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
