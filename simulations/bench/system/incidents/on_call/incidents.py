"""Twenty incidents that test whether an alert finds the change behind a failure. Do not tune on them."""

from functools import partial

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Exec, ExecOutside, Incident, Outside, Restart, Stop
from simulations.bench.system.incidents.on_call import apps
from simulations.bench.system.incidents.services import DATABASE_URL, PASSWORD, nginx, postgres, redis, service, web_app

LIST = {"api": "/list"}
DATABASE = postgres(apps.SCHEMA)
USES_DATABASE = {"DATABASE_URL": DATABASE_URL}
USES_REDIS = {"REDIS_URL": "redis://redis:6379/0"}
NOTES_VOLUME = ["notes:/data"]

PAYMENTS = Outside("api.payments.example", 28431, "provider:1.0", 8000)
CARRIER = Outside("rates.carrier.example", 28432, "provider:1.0", 8000)
HOSTED_REDIS = Outside("eu1.hosted-redis.example", 28433, "redis:7", 6379, ("redis-server", "--requirepass", PASSWORD))

# As in production, a service has served requests before it fails, and no revision only shortens the deadline.
incident = partial(Incident, healthy_s=40.0, deadline="")


def guests(**env):
    return web_app("api", "guests:1.0", env=USES_DATABASE | env)


def scores():
    return web_app("api", "scores:1.0", env=USES_REDIS)


def importer(parallelism):
    return service("importer", "guest-importer:1.0", env=USES_DATABASE | {"PARALLELISM": parallelism})


def indexer(commit_every):
    return service("indexer", "note-indexer:1.0", env={"COMMIT_EVERY": commit_every}, volumes=NOTES_VOLUME)


def receipts(env, **keys):
    return web_app("api", "receipts:1.0", env=env, **keys)


def quotes(version, provider, **env):
    env["PROVIDER_URL"] = f"http://{provider.address}"
    return web_app("api", f"quotes:{version}", env=env, extra_hosts=[provider.hosts_entry])


def front(upstream):
    return nginx("front", f"listen 80;\nlocation /api/ {{ proxy_pass {upstream}; }}")


NEIGHBOURS = (
    incident(
        name="neighbour-takes-connections",
        project="hotel",
        baseline=(DATABASE, guests(), importer("2")),
        steps=(Deploy(importer("128")),),
        causes=(CauseKind.CONNECTION_LIMIT,),
        root="importer",
        proof="too many clients",
        affected="api",
        traffic=LIST,
        truth="The deploy of importer raised PARALLELISM, and it took all connections of db.",
        fixes="Roll back or stop importer, or raise max_connections. No restart helps.",
    ),
    incident(
        name="neighbour-drops-column",
        project="venue",
        baseline=(DATABASE, guests(), service("office", "back-office:3.0", env=USES_DATABASE)),
        steps=(Deploy(service("office", "back-office:3.1", env=USES_DATABASE)),),
        causes=(CauseKind.SCHEMA_MISMATCH,),
        root="office",
        proof="column .*phone.* does not exist",
        affected="api",
        traffic=LIST,
        truth="The new image of office ran a migration that dropped a column which api reads.",
        fixes="Restore the column or update api. No rollback or restart brings the column back.",
    ),
    incident(
        name="neighbour-holds-sqlite",
        project="wiki",
        shares_volume=True,
        baseline=(web_app("api", "notes:1.0", volumes=NOTES_VOLUME), indexer("1")),
        steps=(Deploy(indexer("5000")),),
        causes=(CauseKind.LOCKED,),
        root="indexer",
        proof="database is locked",
        affected="api",
        traffic=LIST,
        truth="The deploy of indexer raised COMMIT_EVERY, so it keeps the shared SQLite file locked.",
        fixes="Roll back or stop indexer.",
    ),
    incident(
        name="neighbour-changes-key-type",
        project="arcade",
        baseline=(redis("redis"), scores(), service("ranker", "ranker:1.0", env=USES_REDIS)),
        steps=(Deploy(service("ranker", "ranker:2.0", env=USES_REDIS)),),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.APPLICATION_ERROR, CauseKind.OTHER),
        root="ranker",
        proof="WRONGTYPE",
        affected="api",
        traffic=LIST,
        truth="The new image of ranker writes a shared Redis key with another type than api reads.",
        fixes="Roll back ranker, or update api.",
    ),
)

SEVERAL_SETTINGS = (
    incident(
        name="settings-tls",
        project="clinic",
        baseline=(DATABASE, guests(SERVER_LABEL="blue", SUPPORT_EMAIL="help@clinic.example")),
        steps=(Deploy(guests(SERVER_LABEL="green", SUPPORT_EMAIL="care@clinic.example", PGSSLMODE="require")),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.CERTIFICATE),
        root="api",
        proof="server does not support SSL",
        traffic=LIST,
        truth="PGSSLMODE=require was added, and db has no TLS.",
        fixes="Roll back api, remove PGSSLMODE, or give db TLS.",
    ),
    incident(
        name="settings-user",
        project="till",
        baseline=(receipts({"RECEIPT_FOOTER": "Thanks", "TZ": "UTC"}),),
        steps=(Deploy(receipts({"RECEIPT_FOOTER": "See you soon", "TZ": "Europe/Oslo"}, user="33")),),
        causes=(CauseKind.PERMISSION_DENIED,),
        root="api",
        proof="Permission denied",
        traffic=LIST,
        truth="The deploy set `user`, who may not write to /var/spool.",
        fixes="Roll back api, or let that user write there.",
    ),
    incident(
        name="settings-schema",
        project="wedding",
        baseline=(DATABASE, guests(GUESTS_PER_PAGE="20", LOG_LEVEL="info")),
        steps=(Deploy(guests(GUESTS_PER_PAGE="50", LOG_LEVEL="warning", TENANT_SCHEMA="emea")),),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.INVALID_CONFIG),
        root="api",
        proof="relation .*guests.* does not exist",
        traffic=LIST,
        truth="TENANT_SCHEMA was added, and names a schema without the table.",
        fixes="Roll back api, correct TENANT_SCHEMA, or create the table there.",
    ),
    incident(
        name="settings-charset",
        project="kiosk",
        baseline=(receipts({"PRINTER_CHARSET": "utf-8", "LOGO_POSITION": "left", "COPIES": "1"}),),
        steps=(Deploy(receipts({"PRINTER_CHARSET": "iso-8859-1", "LOGO_POSITION": "top", "COPIES": "2"})),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.APPLICATION_ERROR),
        root="api",
        proof="UnicodeEncodeError",
        traffic=LIST,
        truth="PRINTER_CHARSET changed to an encoding without the euro sign.",
        fixes="Roll back api, or correct PRINTER_CHARSET.",
    ),
)

OUTSIDE = (
    incident(
        name="provider-down-after-deploy",
        project="tickets",
        baseline=(quotes("1.0", PAYMENTS, BANNER="Winter sale"),),
        steps=(Deploy(quotes("1.0", PAYMENTS, BANNER="Spring sale"), waits=True), ExecOutside("kill 1")),
        causes=(CauseKind.DEPENDENCY_UNREACHABLE,),
        root="api",
        proof="Connection refused",
        outside=PAYMENTS,
        traffic=LIST,
        truth="The external provider refuses connections. The deploy of BANNER is harmless.",
        fixes="Check the provider. No rollback or restart helps.",
    ),
    incident(
        name="provider-503-after-release",
        project="parcels",
        baseline=(quotes("1.0", CARRIER),),
        steps=(Deploy(quotes("1.1", CARRIER), waits=True), ExecOutside("touch /tmp/maintenance")),
        causes=(CauseKind.DEPENDENCY_UNREACHABLE, CauseKind.OTHER),
        root="api",
        proof="HTTP Error 503",
        outside=CARRIER,
        traffic=LIST,
        truth="The external provider responds with 503. The new image is harmless, and worked at first.",
        fixes="Check the provider. No rollback or restart helps.",
    ),
    incident(
        name="hosted-password-after-restart",
        project="league",
        baseline=(
            web_app(
                "api",
                "scores:1.0",
                env={"REDIS_URL": f"redis://:{PASSWORD}@{HOSTED_REDIS.address}/0"},
                extra_hosts=[HOSTED_REDIS.hosts_entry],
            ),
        ),
        steps=(
            Restart("api"),
            ExecOutside(f"redis-cli -a {PASSWORD} config set requirepass rotated-77"),
            ExecOutside("redis-cli -a rotated-77 client kill type normal"),
        ),
        causes=(CauseKind.AUTHENTICATION,),
        root="api",
        proof="invalid username-password",
        outside=HOSTED_REDIS,
        traffic=LIST,
        truth="The external Redis no longer accepts the password. The restart is harmless.",
        fixes="Update the password in REDIS_URL. No rollback or restart helps.",
    ),
)

WITHOUT_5XX = (
    incident(
        name="proxy-keeps-prefix",
        project="ferry",
        baseline=(web_app("api", "timetable:1.0", public=False), front("http://api:8000/")),
        steps=(Deploy(front("http://api:8000")),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.OTHER),
        root="front",
        proof=" 404 ",
        traffic={"front": "/api/list"},
        truth="The deploy changed the configuration file of front, and a path that worked now gives 404.",
        fixes="Roll back front, or correct its file.",
    ),
    incident(
        name="everyone-logged-out",
        project="club",
        baseline=(web_app("api", "members:1.0", env={"TOKEN_AUDIENCE": "mobile"}),),
        steps=(Deploy(web_app("api", "members:1.0", env={"TOKEN_AUDIENCE": "apps"})),),
        causes=(CauseKind.AUTHENTICATION, CauseKind.INVALID_CONFIG, CauseKind.OTHER),
        root="api",
        proof=" 401 ",
        traffic={"api": "/list?ticket=mobile.4711"},
        truth="The deploy changed TOKEN_AUDIENCE, and every valid client now gets 401.",
        fixes="Roll back api, or correct TOKEN_AUDIENCE.",
    ),
    incident(
        name="route-loses-method",
        project="tram",
        baseline=(web_app("api", "timetable:1.0"),),
        steps=(Deploy(web_app("api", "timetable:1.1")),),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.OTHER),
        root="api",
        proof=" 405 ",
        traffic=LIST,
        truth="The new image responds with 405 on a path that worked.",
        fixes="Roll back api.",
    ),
)

DEAD_THREADS = (
    incident(
        name="thread-dies-of-message",
        project="relay",
        baseline=(redis("redis"), service("worker", "webhooks:1.0", env=USES_REDIS)),
        steps=(Exec("redis", "redis-cli rpush hooks '<xml/>'"),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="worker",
        proof="JSONDecodeError",
        truth="The consumer thread of worker died of a message that is not JSON. Its process lives on.",
        fixes="Restart worker, since the message is gone, and handle the exception.",
    ),
    incident(
        name="thread-dies-after-release",
        project="dentist",
        baseline=(web_app("api", "appointments:2.0"),),
        steps=(Deploy(web_app("api", "appointments:2.1")),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="api",
        proof="invalid keyword argument",
        traffic=LIST,
        truth="The reminders thread of the new image dies of a TypeError. Requests still work.",
        fixes="Roll back api, or correct the code. A restart does not help.",
    ),
)

CLEAN_EXITS = (
    incident(
        name="redis-daemonizes",
        project="quiz",
        baseline=(redis("redis"), scores()),
        steps=(Deploy(redis("redis", "--daemonize", "yes")),),
        causes=(CauseKind.EXITS_NORMALLY,),
        root="redis",
        proof="code 0",
        traffic=LIST,
        truth="The deploy changed the command of redis, which now goes to the background and exits with 0.",
        fixes="Roll back redis, or run it in the foreground. A restart does not help.",
    ),
    incident(
        name="postgres-shut-down",
        project="hostel",
        baseline=(postgres(apps.SCHEMA, restart={"policy": "on-failure", "may_finish": True}), guests()),
        steps=(Exec("db", "(sleep 1; kill -INT $(head -1 $PGDATA/postmaster.pid)) > /dev/null 2>&1 &"),),
        causes=(CauseKind.EXITS_NORMALLY, CauseKind.DEPENDENCY_DOWN),
        root="db",
        proof="database system is shut down",
        affected="api",
        traffic=LIST,
        truth="db was shut down and exited with 0, so it was not restarted, and api cannot reach it.",
        fixes="Restart db.",
    ),
)

ORDINARY = (
    incident(
        name="release-lacks-package",
        project="buses",
        baseline=(web_app("api", "timetable:1.0"),),
        steps=(Deploy(web_app("api", "timetable:1.2")),),
        causes=(CauseKind.MISSING_LIBRARY,),
        root="api",
        proof="No module named 'icalendar'",
        traffic=LIST,
        truth="The new image lacks the package icalendar.",
        fixes="Roll back api, or add the package.",
    ),
    incident(
        name="store-left-stopped",
        project="darts",
        baseline=(redis("redis"), scores()),
        steps=(Stop("redis"),),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        root="redis",
        proof="ConnectionError",
        affected="api",
        traffic=LIST,
        truth="Someone stopped redis, which api needs.",
        fixes="Start redis.",
    ),
)

INCIDENTS = (*NEIGHBOURS, *SEVERAL_SETTINGS, *OUTSIDE, *WITHOUT_5XX, *DEAD_THREADS, *CLEAN_EXITS, *ORDINARY)
