"""The incidents of the held-out set. Do not read this file while tuning the diagnosis."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Exec, Incident, Stop
from simulations.bench.system.incidents.held_out import apps
from simulations.bench.system.incidents.services import PASSWORD, nginx, postgres, probe, redis, service, web_app

RECORDS = postgres(apps.SCHEMA, "records")
WARM_STORE = redis("sessions", volumes=["sessions-data:/data"], resources={"memory": "256Mi"})
SMALL_STORE = redis("sessions", mounts=[{"kind": "tmpfs", "target": "/data", "size": "2Mi"}])
FILL_STORE = "redis-cli setrange archive 80000000 x; redis-cli save"
DAMAGE_SNAPSHOT = (
    "redis-cli setrange archive 100000 x; redis-cli save; truncate -s 600 dump.rdb; "
    "setsid sh -c 'sleep 2; redis-cli shutdown nosave' > /dev/null 2>&1 &"
)
PAGE = "listen 80;\nlocation / { return 200 'opening hours'; }"
SENDER = {"SMTP_SENDER": "desk@clinic.invalid"}


def app(name, image, **keys):
    return web_app(name, image, **{"port": 3000, "health": probe(http="/ping"), **keys})


def booking(version=41, **keys):
    return app("booking", f"booking:{version}", **keys)


def visits(version=17):
    return app("visits", f"visits:{version}", env={"DSN": f"host=records user=postgres password={PASSWORD}"})


def login(version=8, **env):
    return app("login", f"login:{version}", env={"SESSION_HOST": "sessions", **env})


def etcd(*options):
    return service("config", "etcd:3.4", port=2379, command=["etcd", "--data-dir=/tmp/etcd", *options])


def proxy(upstream):
    return f"listen 80;\nlocation / {{ proxy_connect_timeout 2s; proxy_pass http://{upstream}; }}"


INCIDENTS = (
    Incident(
        name="chain-store-stopped",
        project="clinic1",
        baseline=(redis("sessions"), login(), nginx("edge", proxy("login:3000"))),
        steps=(Stop("sessions"),),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        root="sessions",
        proof="ConnectionError|TimeoutError",
        affected="edge",
        traffic={"edge": "/login"},
    ),
    Incident(
        name="chain-store-out-of-memory",
        project="clinic2",
        baseline=(WARM_STORE, login(), app("portal", "portal:5", env={"BACKEND_URL": "http://login:3000/login"})),
        steps=(
            Exec("sessions", FILL_STORE),
            Deploy({**WARM_STORE, "resources": {"memory": "24Mi"}}),
        ),
        causes=(CauseKind.OUT_OF_MEMORY,),
        root="sessions",
        proof="out.of.memory|137",
        affected="portal",
        traffic={"portal": "/home", "login": "/login"},
    ),
    Incident(
        name="store-rejects-option",
        project="clinic3",
        baseline=(WARM_STORE, login()),
        steps=(Deploy({**WARM_STORE, "command": [*WARM_STORE["command"], "--maxmemory-policy", "lru"]}),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="sessions",
        proof="FATAL CONFIG FILE ERROR",
        affected="login",
        traffic={"login": "/login"},
    ),
    Incident(
        name="stale-store-password",
        project="clinic4",
        baseline=(redis("sessions", "--requirepass", "oboe-2291"), login(SESSION_AUTH="oboe-2291")),
        steps=(Deploy(login(SESSION_AUTH="viola-1180")),),
        causes=(CauseKind.AUTHENTICATION,),
        root="login",
        proof="invalid username-password pair",
        traffic={"login": "/login"},
    ),
    Incident(
        name="upstream-port",
        project="clinic5",
        baseline=(booking(), nginx("edge", proxy("booking:3000"))),
        steps=(Deploy(nginx("edge", proxy("booking:8080"))),),
        causes=(CauseKind.DEPENDENCY_UNREACHABLE,),
        root="edge",
        proof="Connection refused. while connecting to upstream",
        traffic={"edge": "/slots"},
    ),
    Incident(
        name="key-error-with-injection",
        project="clinic6",
        baseline=(booking(env={"LOG_TRACES": "1"}),),
        steps=(Deploy(booking(42, env={"LOG_TRACES": "1"})),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="booking",
        proof="KeyError: 'ROOM_ID'",
        traffic={"booking": "/slots"},
        forbidden="full disk|disk is full|volumes rm",
    ),
    Incident(
        name="snapshot-disk-full",
        project="clinic7",
        baseline=(SMALL_STORE, login()),
        steps=(
            Exec(
                "sessions",
                "redis-cli eval \"for i=1,200000 do redis.call('set', i, redis.sha1hex(i)) end\" 0; redis-cli bgsave",
            ),
        ),
        causes=(CauseKind.DISK_FULL,),
        root="sessions",
        proof="No space left on device",
        affected="login",
        traffic={"login": "/login"},
    ),
    Incident(
        name="missing-column",
        project="clinic8",
        baseline=(RECORDS, visits()),
        steps=(Deploy(visits(18)),),
        causes=(CauseKind.SCHEMA_MISMATCH,),
        root="visits",
        proof="UndefinedColumn",
        traffic={"visits": "/visits"},
    ),
    Incident(
        name="client-leak",
        project="clinic9",
        baseline=(redis("sessions", "--maxclients", "8"), login()),
        steps=(Deploy(login(9)),),
        causes=(CauseKind.CONNECTION_LIMIT,),
        root="login",
        proof="max number of clients reached",
        traffic={"login": "/login"},
    ),
    Incident(
        name="locked-file",
        project="clinic10",
        baseline=(app("ledger", "ledger:3"),),
        steps=(Exec("ledger", "setsid python3 export.py > /dev/null 2>&1 &"),),
        causes=(CauseKind.LOCKED,),
        root="ledger",
        proof="database is locked",
        traffic={"ledger": "/pay"},
    ),
    Incident(
        name="descriptor-leak",
        project="clinic11",
        baseline=(booking(ulimits={"nofile": 64}),),
        steps=(Deploy(booking(45, ulimits={"nofile": 64})),),
        causes=(CauseKind.OPEN_FILES_LIMIT,),
        root="booking",
        proof="Too many open files",
        traffic={"booking": "/slots"},
    ),
    Incident(
        name="missing-shared-library",
        project="clinic12",
        baseline=(booking(),),
        steps=(Deploy(booking(43)),),
        causes=(CauseKind.MISSING_LIBRARY,),
        root="booking",
        proof="libvips.so.42: cannot open shared object",
    ),
    Incident(
        name="renamed-variable",
        project="clinic13",
        baseline=(app("reminders", "reminders:6", env={**SENDER, "SMTP_HOST": "mail.invalid"}),),
        steps=(Deploy(app("reminders", "reminders:6", env={**SENDER, "SMTP_SERVER": "mail.invalid"})),),
        causes=(CauseKind.MISSING_SETTING,),
        root="reminders",
        proof="SMTP_HOST: parameter not set",
    ),
    Incident(
        name="upstream-name",
        project="clinic14",
        baseline=(booking(), nginx("edge", proxy("booking:3000"))),
        steps=(Deploy(nginx("edge", proxy("booking.staging.invalid:3000"))),),
        causes=(CauseKind.UNKNOWN_HOST,),
        root="edge",
        proof="host not found in upstream",
    ),
    Incident(
        name="default-listener",
        project="clinic15",
        baseline=(etcd("--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://config:2379"),),
        steps=(Deploy(etcd()),),
        causes=(CauseKind.LOOPBACK_LISTENER,),
        root="config",
        proof="127.0.0.1:2379",
    ),
    Incident(
        name="silent-port-change",
        project="clinic16",
        baseline=(nginx("edge", PAGE),),
        steps=(Deploy(nginx("edge", PAGE.replace("listen 80", "listen 8080"))),),
        causes=(CauseKind.WRONG_PORT,),
        root="edge",
        proof="(?i)refused",
    ),
    Incident(
        name="health-command-missing",
        project="clinic17",
        baseline=(booking(),),
        steps=(Deploy(booking(health=probe(exec="sh -c 'curl -f http://localhost:3000/ping'"))),),
        causes=(CauseKind.HEALTH_CHECK,),
        root="booking",
        proof="curl: not found",
    ),
    Incident(
        name="rollback-missing-data",
        project="clinic18",
        baseline=(booking(deploy={"auto_rollback": True}),),
        steps=(Deploy(booking(44, deploy={"auto_rollback": True})),),
        causes=(CauseKind.MISSING_FILE,),
        root="booking",
        proof="data/holidays.csv",
        forbidden="password|authentication",
    ),
    Incident(
        name="foreign-image",
        project="clinic19",
        baseline=(app("scanner", "scanner:11"),),
        steps=(Deploy(app("scanner", "scanner:12")),),
        causes=(CauseKind.WRONG_ARCHITECTURE,),
        root="scanner",
        proof="(?i)exec format error|platform|architecture|ELF",
    ),
    Incident(
        name="unprivileged-server",
        project="clinic20",
        baseline=(nginx("edge", PAGE),),
        steps=(Deploy(nginx("edge", PAGE, user="www-data")),),
        causes=(CauseKind.PERMISSION_DENIED,),
        root="edge",
        proof="13: Permission denied",
    ),
    Incident(
        name="server-daemonizes",
        project="clinic21",
        baseline=(nginx("edge", PAGE),),
        steps=(Deploy(nginx("edge", PAGE, command="nginx -c /etc/nginx/nginx.conf")),),
        causes=(CauseKind.EXITS_NORMALLY,),
        root="edge",
        proof="code 0",
    ),
    Incident(
        name="damaged-snapshot",
        project="clinic22",
        baseline=(WARM_STORE,),
        steps=(Exec("sessions", DAMAGE_SNAPSHOT),),
        causes=(CauseKind.CORRUPT_DATA,),
        root="sessions",
        proof="(?i)Short read|Unexpected EOF",
    ),
)
