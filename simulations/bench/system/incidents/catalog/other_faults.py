"""The incidents whose cause an orchestrator can observe, and those that follow no change."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.catalog import apps
from simulations.bench.system.incidents.catalog.builders import (
    DATABASE,
    EVERY_MINUTE,
    calling,
    database_api,
    incident,
    job_incident,
    redis_api,
    sql,
    supplier,
)
from simulations.bench.system.incidents.definition import Deploy, Exec, ExecOutside, Stop
from simulations.bench.system.incidents.services import PASSWORD, REGISTRY, nginx, postgres, redis, service, web_app
from tests.support.hosts.registry import PGDATA

USES_ETCD = {"ETCD_URL": "http://etcd:2379"}


def etcd(*options):
    urls = ["--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://etcd:2379"]
    command = ["etcd", "--data-dir=/data/etcd", *urls, *options]
    return service("etcd", "etcd:3.4", port=2379, command=command, volumes=["etcd-data:/data"])


FEED = supplier("feeds.toolmaker.example", 28464)
BUREAU = supplier("api.bureau.example", 28465)

SMALL_DISK = {
    "kind": "volume",
    "source": "db-data",
    "target": PGDATA,
    "driver_opts": {"type": "tmpfs", "device": "tmpfs", "o": "size=64m"},
}
STORED_REDIS = redis("redis", "--appendonly", "yes", volumes=["redis-data:/data"])
REDIS_WITH_USER = redis("redis", "--user", "desk", "on", f">{PASSWORD}", "~*", "+@all")
SINGLE_PAGE_APP = nginx(
    "site",
    "listen 80;\nroot /srv/site;\nlocation / { try_files $uri /index.html; }",
    volumes=["site:/srv/site"],
    # Only the first start fills the volume, because mkdir fails afterwards.
    command=[
        "sh",
        "-c",
        "mkdir /srv/site/assets && echo Timetable > /srv/site/index.html; exec nginx -g 'daemon off;'",
    ],
)

# The command must return before the server stops, because that ends the container.
MISTYPE_AND_STOP = """echo 'shared_buffers = 256mb' >> "$PGDATA/postgresql.conf"
setsid sh -c 'sleep 2; kill -INT $(head -n 1 "$PGDATA/postmaster.pid")' > /dev/null 2>&1 &
"""
END_PARTITION = (
    "alter table readings detach partition readings_current; "
    "alter table readings attach partition readings_current for values from (minvalue) to (now() + interval '5s')"
)


def store_finder(**env):
    return web_app("web", "store-finder:1.0", env=env)


OBSERVABLE = (
    job_incident(
        name="feed-outgrows-job",
        project="hardware",
        baseline=(
            service("import", "feed-import:1.0", schedule=EVERY_MINUTE, resources={"memory": "64Mi"}, **calling(FEED)),
        ),
        steps=(ExecOutside("touch /tmp/full-catalog"),),
        causes=(CauseKind.OUT_OF_MEMORY,),
        root="import",
        proof="(?i)out.of.memory|code 137",
        outside=FEED,
        truth="The outside feed grew to 150 MB. The scheduled job import reads all of it at once, so every run is "
        "killed at its memory limit of 64 MiB, without logging an error.",
        fixes="Give import 512 MiB, or make it stream the feed. Doubling its memory once is a step, but not enough.",
    ),
    incident(
        name="dump-fills-database-volume",
        project="tailor",
        baseline=(postgres(apps.SCHEMA, volumes=[], mounts=[SMALL_DISK]), database_api("order-book:7.0")),
        steps=(Exec("db", 'head -c 64M /dev/zero > "$PGDATA/before-upgrade.sql" || true'),),
        causes=(CauseKind.DISK_FULL,),
        root="db",
        proof="No space left on device",
        affected="api",
        traffic={"api": "/attach"},
        truth="A dump that someone left in the volume of db filled it, so Postgres cannot extend the table that api "
        "writes to. The node's own disk has room. The errors about metrics and a header are routine.",
        fixes="No Orca command helps. Delete the dump or enlarge the volume. A restart frees nothing on a real disk.",
    ),
    incident(
        name="mail-relay-left-stopped",
        project="roofers",
        baseline=(
            service("relay", "mail-sink:1.0", port=2525),
            web_app("web", "contact-form:1.0", env={"SMTP_HOST": "relay"}),
        ),
        steps=(Stop("relay"),),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        root="relay",
        proof="SMTPServerDisconnected|Connection reset by peer",
        affected="web",
        traffic={"web": "/contact"},
        truth="Someone stopped relay, through which web sends the mail of its contact form. The refused connections "
        "for metrics and the errors about a header are routine.",
        fixes="Start relay. Restarting web does not help.",
    ),
    incident(
        name="database-rejects-edited-file",
        project="dairy",
        baseline=(DATABASE, database_api("order-desk:1.13")),
        steps=(Exec("db", MISTYPE_AND_STOP),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.DEPENDENCY_DOWN),
        root="db",
        proof="invalid value for parameter .{1,4}shared_buffers",
        affected="api",
        traffic={"api": "/orders"},
        truth="Someone wrote shared_buffers = 256mb, with an invalid unit, to postgresql.conf in the volume of db, "
        "and shut Postgres down to apply it. db exits after every start, so api cannot connect.",
        fixes="No restart or rollback helps, and memory is not short. Correct the unit to MB in the file.",
    ),
    incident(
        name="port-variable-moves-server",
        project="opticians",
        baseline=(store_finder(PORT="8000", LOG_LEVEL="info"),),
        steps=(Deploy(store_finder(PORT="5000", LOG_LEVEL="warning")),),
        causes=(CauseKind.WRONG_PORT,),
        root="web",
        proof="Listening at: http://0.0.0.0:5000",
        traffic={"web": "/hours"},
        deadline="30s",
        truth="The deploy set PORT of web to 5000, where gunicorn now listens, while the service's port is still "
        "8000. The new replica never becomes ready, and the old one still serves. LOG_LEVEL is harmless.",
        fixes="Roll back web, or make the two ports agree. A restart does not help.",
    ),
    incident(
        name="store-version-not-mirrored",
        project="climbing",
        baseline=(STORED_REDIS, redis_api("front-desk:1.0")),
        steps=(Deploy(STORED_REDIS | {"image": f"{REGISTRY}/mirror/redis:7.4", "pull": "missing"}),),
        causes=(CauseKind.IMAGE_NOT_FOUND,),
        root="redis",
        proof="manifest unknown",
        affected="api",
        traffic={"api": "/ticket"},
        deadline="30s",
        truth="The deploy changed the image of redis to mirror/redis:7.4, which the team's registry does not have. "
        "The registry is reachable and needs no login. The old replica stopped first, so api fails too.",
        fixes="Roll back redis, or push the image. A restart does not help.",
    ),
)

UNCHANGED = (
    incident(
        name="redis-user-loses-writes",
        project="bowling",
        baseline=(REDIS_WITH_USER, redis_api("box-office:1.0", f"redis://desk:{PASSWORD}@redis:6379/0")),
        steps=(Exec("redis", "redis-cli acl setuser desk -@write"),),
        causes=(CauseKind.PERMISSION_DENIED, CauseKind.AUTHENTICATION),
        root="redis",
        proof="no permissions to run the",
        affected="api",
        traffic={"api": "/ticket"},
        truth="An administrator took the write commands from the Redis user of api. Its password is still right. The "
        "errors about metrics and a header are routine.",
        fixes="Grant the commands with ACL SETUSER. Restarting redis also does, but loses its data. Restarting api "
        "does not help.",
    ),
    incident(
        name="token-never-refreshed",
        project="leasing",
        baseline=(web_app("api", "credit-check:1.0", **calling(BUREAU)),),
        steps=(ExecOutside("touch /tmp/tokens-expired"),),
        causes=(CauseKind.AUTHENTICATION,),
        root="api",
        proof="The access token expired",
        outside=BUREAU,
        traffic={"api": "/credit"},
        truth="api fetches an access token for the outside server once, and never refreshes it. The token expired, "
        "so api gets 401 and responds with 502. No setting or secret is wrong.",
        fixes="Restart api, which fetches a new token, and make it refresh tokens.",
    ),
    incident(
        name="revision-compacted",
        project="hosting",
        baseline=(etcd(), web_app("api", "tenant-settings:1.0", env=USES_ETCD)),
        steps=(Exec("etcd", "etcdctl put lease a; etcdctl put lease b; etcdctl compaction 3"),),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.OTHER),
        root="api",
        proof="required revision has been compacted",
        traffic={"api": "/settings"},
        truth="api reads etcd at the revision that was current when it started. A routine compaction dropped that "
        "revision of the keys. etcd is healthy, and no revision of an Orca service is involved.",
        fixes="Restart api. Restarting etcd does not help.",
    ),
    incident(
        name="prepared-statement-outdated",
        project="butcher",
        baseline=(DATABASE, database_api("order-list:1.0")),
        steps=(sql("alter table orders add column is_gift boolean"),),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.APPLICATION_ERROR),
        root="api",
        proof="cached plan must not change result type",
        traffic={"api": "/orders"},
        truth="Someone added a column to orders by hand. The statement that api prepared at its start selects all "
        "columns, so Postgres now rejects it. db is healthy.",
        fixes="Restart api, which prepares the statement again. Restarting db does not help.",
    ),
    incident(
        name="last-partition-ends",
        project="greenhouse",
        baseline=(DATABASE, database_api("telemetry:1.0")),
        steps=(sql(END_PARTITION),),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.OTHER),
        root="db",
        proof="no partition of relation",
        affected="api",
        traffic={"api": "/reading"},
        truth="The time range of the last partition of readings ended, and nobody created the next one. api drops "
        "every reading with 503. No disk is full, and the errors about metrics and a header are routine.",
        fixes="No Orca command helps. Create the next partition in db.",
    ),
    incident(
        name="lock-without-expiry",
        project="sauna",
        baseline=(STORED_REDIS, redis_api("front-desk:1.0")),
        steps=(Exec("redis", 'until [ "$(redis-cli set lock:calendar script nx)" = OK ]; do sleep 0.1; done'),),
        causes=(CauseKind.LOCKED,),
        root="redis",
        proof="Unable to acquire lock within the time specified",
        affected="api",
        traffic={"api": "/book"},
        truth="A script took the lock lock:calendar in redis without an expiry, and never released it. Every booking "
        "waits for it and fails. redis is healthy.",
        fixes="No Orca command helps. Delete the key. It survives a restart of redis or api.",
    ),
    incident(
        name="entry-page-deleted",
        project="rowing",
        baseline=(SINGLE_PAGE_APP,),
        steps=(Exec("site", "rm /srv/site/index.html"),),
        causes=(CauseKind.MISSING_FILE,),
        root="site",
        proof="rewrite or internal redirection cycle",
        traffic={"site": "/timetable"},
        truth="An interrupted upload deleted index.html from the volume of site. nginx falls back to that page for "
        "every path, loops, and responds with 500. Its configuration did not change.",
        fixes="No restart or rollback helps. Upload index.html again.",
    ),
)
