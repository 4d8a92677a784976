"""Ten common mistakes in a deploy, each with a cause that no other incident has. The diagnosis was tuned on them."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Incident
from simulations.bench.system.incidents.services import DATABASE_URL, PASSWORD, nginx, probe, redis, service
from simulations.bench.system.incidents.shop import DB, STATIC, cart, catalog, orders

PASSWORD_FROM_FILE = {
    "DATABASE_URL": "postgresql://postgres@db:5432/postgres",
    "DATABASE_PASSWORD_FILE": "/run/secrets/db_password",
}
MISTAKES = (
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
        name="wrong-health-path",
        project="shop15",
        baseline=(catalog(),),
        steps=(Deploy(catalog(health=probe(http="/health"))),),
        causes=(CauseKind.HEALTH_CHECK,),
        root="web",
        proof="GET /health HTTP.{1,12} 404",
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
        name="server-daemonizes",
        project="shop21",
        baseline=(nginx("edge", STATIC),),
        steps=(Deploy(nginx("edge", STATIC, command="nginx -c /etc/nginx/nginx.conf")),),
        causes=(CauseKind.EXITS_NORMALLY,),
        root="edge",
        proof="code 0",
    ),
)
