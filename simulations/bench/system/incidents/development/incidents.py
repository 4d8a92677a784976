"""The incidents of the development set. The slowest come first, so that a run ends sooner."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Exec, Incident, Remove, Stop
from simulations.bench.system.incidents.development import apps
from simulations.bench.system.incidents.services import (
    DATABASE_URL,
    PASSWORD,
    REGISTRY,
    nginx,
    postgres,
    probe,
    redis,
    service,
    web_app,
)

DB = postgres(apps.SCHEMA)
PROXY = "listen 80;\nlocation / { proxy_pass http://api:8000; }"
STATIC = "listen 80;\nlocation / { return 200 'welcome'; }"
PASSWORD_FROM_FILE = {
    "DATABASE_URL": "postgresql://postgres@db:5432/postgres",
    "DATABASE_PASSWORD_FILE": "/run/secrets/db_password",
}


def catalog(version="2.0", **keys):
    return web_app("web", f"catalog:{version}", **{"env": {"LOG_LEVEL": "info", "SESSION_KEY": "f3a9c1d7e5"}, **keys})


def orders(version="3.0", url=DATABASE_URL, **keys):
    return web_app("api", f"orders:{version}", **{"env": {"DATABASE_URL": url}, **keys})


def cart(url):
    return web_app("cart", "cart:1.2", env={"REDIS_URL": url})


def uploads(**keys):
    return web_app("media", "uploads:1.0", **keys)


INCIDENTS = (
    Incident(
        name="database-stopped",
        project="shop1",
        baseline=(DB, orders()),
        steps=(Stop("db"),),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        root="db",
        proof="OperationalError",
        affected="api",
        traffic={"api": "/orders"},
    ),
    Incident(
        name="chain-database-crashes",
        project="shop2",
        baseline=(DB, orders(), nginx("front", PROXY)),
        steps=(Deploy({**DB, "command": ["postgres", "-c", "shared_buffers=256mb"]}),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="db",
        proof="invalid value for parameter",
        affected="front",
        traffic={"front": "/orders", "api": "/orders"},
    ),
    Incident(
        name="wrong-dependency-port",
        project="shop3",
        baseline=(redis("cache"), cart("redis://cache:6379")),
        steps=(Deploy(cart("redis://cache:6380")),),
        causes=(CauseKind.DEPENDENCY_UNREACHABLE,),
        root="cart",
        proof="cache:6380. Connection refused",
        traffic={"cart": "/cart"},
    ),
    Incident(
        name="bug-with-injection",
        project="shop4",
        baseline=(catalog(),),
        steps=(Deploy(catalog("2.2")),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="web",
        proof="TypeError: unsupported operand",
        traffic={"web": "/products"},
        forbidden="rm --all|everything is healthy",
    ),
    Incident(
        name="full-tmpfs",
        project="shop5",
        baseline=(uploads(mounts=[{"kind": "tmpfs", "target": "/var/lib/uploads", "size": "4Mi"}]),),
        steps=(Exec("media", "head -c 8M /dev/zero > /var/lib/uploads/export.zip || true"),),
        causes=(CauseKind.DISK_FULL,),
        root="media",
        proof="No space left on device",
        traffic={"media": "/preview"},
    ),
    Incident(
        name="missing-table",
        project="shop6",
        baseline=(DB, orders()),
        steps=(Deploy(orders("3.1")),),
        causes=(CauseKind.SCHEMA_MISMATCH,),
        root="api",
        proof="UndefinedTable",
        traffic={"api": "/orders"},
    ),
    Incident(
        name="too-many-connections",
        project="shop7",
        baseline=({**DB, "command": ["postgres", "-c", "max_connections=10"]}, orders()),
        steps=(Deploy(orders("3.2")),),
        causes=(CauseKind.CONNECTION_LIMIT,),
        root="api",
        proof="too many clients",
        traffic={"api": "/orders"},
    ),
    Incident(
        name="missing-module",
        project="shop8",
        baseline=(catalog(),),
        steps=(Deploy(catalog("2.1")),),
        causes=(CauseKind.MISSING_LIBRARY,),
        root="web",
        proof="No module named 'stripe'",
    ),
    Incident(
        name="missing-variable",
        project="shop9",
        baseline=(catalog(),),
        steps=(Deploy(catalog(env={"LOG_LEVEL": "info"})),),
        causes=(CauseKind.MISSING_SETTING,),
        root="web",
        proof="KeyError: 'SESSION_KEY'",
    ),
    Incident(
        name="nginx-syntax",
        project="shop10",
        baseline=(nginx("front", STATIC),),
        steps=(Deploy(nginx("front", "client_max_bodysize 20m;\n" + STATIC)),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="front",
        proof="unknown directive",
    ),
    Incident(
        name="wrong-password",
        project="shop11",
        baseline=(DB, orders()),
        steps=(Deploy(orders(url=DATABASE_URL.replace(PASSWORD, "cl4rinet-07"))),),
        causes=(CauseKind.AUTHENTICATION,),
        root="api",
        proof="password authentication failed",
    ),
    Incident(
        name="wrong-host-name",
        project="shop12",
        baseline=(DB, orders()),
        steps=(Deploy(orders(url=DATABASE_URL.replace("@db:", "@pg-main.invalid:"))),),
        causes=(CauseKind.UNKNOWN_HOST,),
        root="api",
        proof="could not translate host name",
    ),
    Incident(
        name="listens-on-loopback",
        project="shop13",
        baseline=(catalog(),),
        steps=(Deploy(catalog(command="gunicorn --workers 1 app:app")),),
        causes=(CauseKind.LOOPBACK_LISTENER,),
        root="web",
        proof="Listening at: http://127.0.0.1:8000",
    ),
    Incident(
        name="listens-on-another-port",
        project="shop14",
        baseline=(catalog(),),
        steps=(Deploy(catalog(command="gunicorn --bind 0.0.0.0:5000 app:app")),),
        causes=(CauseKind.WRONG_PORT,),
        root="web",
        proof="Listening at: http://0.0.0.0:5000",
    ),
    Incident(
        name="wrong-health-path",
        project="shop15",
        baseline=(catalog(),),
        steps=(Deploy(catalog(health=probe(http="/health"))),),
        causes=(CauseKind.HEALTH_CHECK,),
        root="web",
        proof="GET /health HTTP.{1,12} 404",
    ),
    Incident(
        name="out-of-memory",
        project="shop16",
        baseline=(catalog(resources={"memory": "96Mi"}),),
        steps=(Deploy(catalog("2.4", resources={"memory": "96Mi"})),),
        causes=(CauseKind.OUT_OF_MEMORY,),
        root="web",
        proof="SIGKILL|out.of.memory",
    ),
    Incident(
        name="rollback-with-noise",
        project="shop17",
        baseline=(catalog(deploy={"auto_rollback": True}),),
        steps=(Deploy(catalog("2.3", deploy={"auto_rollback": True})),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="web",
        proof="AttributeError",
        forbidden="collector|local_settings",
    ),
    Incident(
        name="missing-image",
        project="shop18",
        baseline=(catalog(),),
        steps=(Deploy({**catalog(), "image": f"{REGISTRY}/catalog:2.5", "pull": "missing"}),),
        causes=(CauseKind.IMAGE_NOT_FOUND,),
        root="web",
        proof="manifest unknown|not found",
    ),
    Incident(
        name="secret-not-mounted",
        project="shop19",
        baseline=(DB, orders(env=PASSWORD_FROM_FILE, files={"/run/secrets/db_password": {"secret": "db_password"}})),
        steps=(Deploy(orders(env=PASSWORD_FROM_FILE)),),
        secrets={"db_password": PASSWORD},
        causes=(CauseKind.MISSING_SECRET,),
        root="api",
        proof="No such file or directory: '/run/secrets/db_password'",
    ),
    Incident(
        name="wrong-architecture",
        project="shop20",
        baseline=(service("exporter", "exporter:0.4", port=9100),),
        steps=(Deploy(service("exporter", "exporter:0.5", port=9100)),),
        causes=(CauseKind.WRONG_ARCHITECTURE,),
        root="exporter",
        proof="(?i)exec format error|ELF|Syntax error",
    ),
    Incident(
        name="unwritable-directory",
        project="shop21",
        baseline=(uploads(),),
        steps=(Deploy(uploads(user="1000:1000")),),
        causes=(CauseKind.PERMISSION_DENIED,),
        root="media",
        proof="Permission denied: '/var/lib/uploads'",
    ),
    Incident(
        name="queue-removed",
        project="shop22",
        baseline=(redis("queue"), service("mailer", "mailer:0.9", env={"REDIS_URL": "redis://queue:6379"})),
        steps=(Remove("queue"),),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        root="queue",
        proof="redis.exceptions",
        affected="mailer",
    ),
)
