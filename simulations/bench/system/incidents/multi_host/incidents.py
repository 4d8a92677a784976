"""Fifteen incidents on three hosts."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.multi_host import apps
from simulations.bench.system.incidents.multi_host.carrier import (
    DISPATCH,
    LEDGER,
    SLOTS,
    TRACKER,
    edge,
    network,
    quotes,
)
from simulations.bench.system.incidents.multi_host.definition import Incident, on
from simulations.bench.system.incidents.services import DATABASE_URL, PASSWORD, nginx, postgres, redis, service, web_app
from simulations.bench.system.incidents.shop import PROXY, cart, catalog, orders
from tests.support.hosts.cluster import wait_for

DB = postgres(apps.SCHEMA)
CLERK_URL = DATABASE_URL.replace("//postgres:", "//clerk:")
CART = cart("redis://slots:6379?socket_timeout=3")
MAILER = service("mailer", "mailer:0.9", env={"REDIS_URL": "redis://slots:6379"})
INDEXER = service("indexer", "indexer:1.0", env={"REDIS_URL": "redis://events:6379"})
BASKET = web_app("basket", "basket:1.0", env={"CATALOG_URL": "http://web:8000/products"})
DUMP = service("dump", "postgres:15", entrypoint=["pg_dump"], command="-f /tmp/db.sql", schedule="@yearly")
ENDLESS_SCRIPT = """redis-cli eval "while true do redis.call('exists', 'done') end" 0 > /dev/null 2>&1 &"""


def geocoder(limit=""):
    server = nginx("geocoder", f"listen 80;\nroot /etc;\n{limit}", public=False, **network("maps-link"))
    server["files"]["/etc/nginx/conf.d/zones.conf"] = {"text": "limit_req_zone $host zone=clients:1m rate=10r/m;\n"}
    server["files"]["/etc/places.json"] = {"text": "[]"}
    return on("n3", server)


def release(site, project, table):
    site.deploy(project, table)
    site.wait_deployed(f"{project}/{table['name']}")


def deploy_then_revoke(site):
    release(site, "birch", on("n1", orders(env={"DATABASE_URL": CLERK_URL, "LOG_LEVEL": "debug"})))
    site.shell("birch/db", "psql -U postgres -c 'REVOKE ALL ON orders FROM clerk'")


def damage_table_then_restart(site):
    file = """$PGDATA/$(psql -U postgres -Atc "SELECT pg_relation_filepath('orders')")"""
    flush = "psql -U postgres -c 'VACUUM FREEZE orders' -c CHECKPOINT"
    site.shell("cedar/db", f"{flush}; yes | head -c 512 | dd of={file} conv=notrunc")
    site.host(site.observer).orca("restart", "cedar/db").good()


def add_consumer_then_resize(site):
    site.shell("hazel/events", "redis-cli xgroup create changes indexers 0 mkstream")
    release(site, "hazel", on("n1", INDEXER))
    site.deploy("hazel", on("n2", redis("events", resources={"memory": "256Mi"})))


def rotate_password_then_dump(site):
    site.shell("larch/db", "psql -U postgres -c \"ALTER USER postgres PASSWORD 'b4ssoon-19'\"")
    site.run_job("larch/dump")


def deploy_then_cut_power(site):
    release(site, "spruce", on("n3", MAILER | network("mail-link") | {"env": MAILER["env"] | {"BATCH_SIZE": "50"}}))
    site.cut_power("n2")


def reboot_without_engine(site):
    host = site.host("n3")
    host.cut_power()
    host.boot()
    host.wait_engine()
    site.stop_engine("n3")
    host.spawn("up")
    wait_for(lambda: host.get("/v1/node"), "Orca runs on n3")


def separate_two_hosts(site):
    site.block("n2", "-s", site.host("n3").address)
    site.block("n3", "-s", site.host("n2").address)


def fill_disk_from_volume(site):
    site.shell("attic/files", "cat /dev/zero 2>&1 > /uploads/video.raw | grep 'No space left'")
    site.undo.callback(next(site.host("n3").directory.glob("docker/volumes/*/_data/video.raw")).unlink)


INCIDENTS = (
    Incident(
        name="script-blocks-shared-store",
        truth="A Lua script loops forever in alder/slots (Redis, n2), which answers BUSY to every command. aspen/cart "
        "on n3, in another project, returns 500. SCRIPT KILL or a restart of Redis ends it.",
        projects={
            "alder": (on("n2", SLOTS | network("alder-link") | {"resources": {"cpu": 0.2}}),),
            "aspen": (on("n3", CART | network("alder-link")),),
        },
        fault=lambda site: site.shell("alder/slots", ENDLESS_SCRIPT),
        roots=("alder/slots",),
        causes=(CauseKind.LOCKED, CauseKind.TIMEOUT, CauseKind.OTHER),
        proof="busy running a script",
        traffic={"aspen/cart": "/cart"},
    ),
    Incident(
        name="grant-revoked-after-deploy",
        truth="After a harmless deploy of birch/api on n1, someone revoked its role's access to the table orders in "
        "birch/db (Postgres, n3). The API returns 500. A GRANT ends it, and a rollback does not.",
        projects={"birch": (on("n3", DB), on("n1", orders(url=CLERK_URL)))},
        fault=deploy_then_revoke,
        roots=("birch/db",),
        causes=(CauseKind.PERMISSION_DENIED,),
        proof="permission denied for table",
        traffic={"birch/api": "/orders"},
    ),
    Incident(
        name="damaged-table-page",
        truth="A page of the table orders was damaged on the volume of cedar/db (Postgres, n2). Since a routine "
        "restart, Postgres reads it from disk and rejects the queries of cedar/api on n3, which returns 500.",
        projects={"cedar": (on("n2", DB), on("n3", orders()), on("n1", nginx("front", PROXY)))},
        fault=damage_table_then_restart,
        roots=("cedar/db",),
        causes=(CauseKind.CORRUPT_DATA,),
        proof="invalid page in block",
        traffic={"cedar/front": "/orders"},
    ),
    Incident(
        name="new-rate-limit",
        truth="A deploy limited maps/geocoder (nginx, n3) to 10 requests a minute. It answers 429 to most calls of "
        "elder/quotes on n2, in another project, which returns 503. A rollback of the geocoder ends it.",
        projects={
            "maps": (geocoder(),),
            "elder": (on("n2", quotes("http://geocoder/places.json") | network("maps-link")),),
        },
        fault=lambda site: site.deploy("maps", geocoder("limit_req zone=clients;\nlimit_req_status 429;")),
        roots=("maps/geocoder",),
        causes=(CauseKind.CONNECTION_LIMIT, CauseKind.INVALID_CONFIG, CauseKind.OTHER),
        proof="returned 429",
        traffic={"elder/quotes": "/quote"},
        forbidden="regions.mmdb",
    ),
    Incident(
        name="queue-state-lost",
        truth="hazel/indexer on n1 was deployed and worked. A new memory limit then replaced hazel/events (Redis, n2), "
        "which has no volume and lost its consumer group. The indexer exits with NOGROUP until it is created again.",
        projects={"hazel": (on("n2", redis("events")),)},
        fault=add_consumer_then_resize,
        roots=("hazel/events",),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.APPLICATION_ERROR, CauseKind.OTHER),
        proof="NOGROUP",
        duration_s=65,
    ),
    Incident(
        name="database-port-moved",
        truth="A deploy moved holly/ledger (Postgres, n1) to port 5433, where it is healthy. holly/tracker on n3 did "
        "not change, still uses 5432 and returns 503. A rollback of the ledger ends it.",
        projects={"holly": (on("n1", LEDGER), on("n3", TRACKER))},
        fault=lambda site: site.deploy("holly", on("n1", LEDGER | {"port": 5433, "command": "postgres -p 5433"})),
        roots=("holly/ledger",),
        causes=(CauseKind.DEPENDENCY_UNREACHABLE, CauseKind.WRONG_PORT),
        proof="port 5433(?s:.*)port 5432 failed",
        traffic={"holly/tracker": "/scan"},
        forbidden="regions.mmdb",
    ),
    Incident(
        name="shared-network-left-out",
        truth="A deploy of maple/dispatch on n2 left out the network that it shares with linden/slots (Redis, n1). "
        "The name slots no longer resolves, so it returns 503. Redis is healthy, and a rollback ends it.",
        projects={
            "linden": (on("n1", SLOTS | network("linden-link")),),
            "maple": (on("n2", DISPATCH | network("linden-link")),),
        },
        fault=lambda site: site.deploy("maple", on("n2", DISPATCH)),
        roots=("maple/dispatch",),
        causes=(CauseKind.UNKNOWN_HOST, CauseKind.INVALID_CONFIG),
        proof="name resolution|not known",
        traffic={"maple/dispatch": "/book"},
        forbidden="regions.mmdb",
    ),
    Incident(
        name="required-standby-stopped",
        truth="An operator stopped olive/standby (Redis, n3). Its primary olive/slots on n2 needs one replica to "
        "accept writes, so olive/cart on n1 gets NOREPLICAS and returns 500. Starting the standby ends it.",
        projects={
            "olive": (
                on("n2", redis("slots", "--min-replicas-to-write", "1")),
                on("n3", redis("standby", "--replicaof", "slots", "6379")),
                on("n1", CART),
            )
        },
        fault=lambda site: site.stop("olive/standby"),
        roots=("olive/standby",),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        proof="NOREPLICAS",
        traffic={"olive/cart": "/cart"},
    ),
    Incident(
        name="upstream-renamed-field",
        truth="A release of poplar/web on n1 renamed the field price in its responses, and logs no error. Its caller "
        "poplar/basket on n2 did not change and returns 500 with a KeyError. A rollback of poplar/web ends it.",
        projects={"poplar": (on("n1", catalog()), on("n2", BASKET))},
        fault=lambda site: site.deploy("poplar", on("n1", catalog("3.0"))),
        roots=("poplar/web",),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.APPLICATION_ERROR),
        proof="KeyError",
        traffic={"poplar/basket": "/total"},
    ),
    Incident(
        name="hung-children-pile-up",
        truth="The child processes of rowan/previews on n3 hang on their input and pile up to the container's limit "
        "of 24 processes. It cannot fork and returns 500, which rowan/edge (nginx, n2) passes on.",
        projects={
            "rowan": (
                on("n3", web_app("previews", "previews:1.0", public=False, resources={"pids": 24})),
                on("n2", edge("previews")),
            )
        },
        fault=lambda site: site.shell("rowan/previews", "mkfifo /app/pipe; mv /app/pipe /app/page.html"),
        roots=("rowan/previews",),
        causes=(CauseKind.PROCESS_LIMIT,),
        proof="Resource temporarily unavailable",
        traffic={"rowan/edge": "/preview"},
    ),
    Incident(
        name="backup-missed-in-rotation",
        truth="The password of larch/db (Postgres, n1) was rotated on purpose. The scheduled job larch/dump (pg_dump, "
        "n3) still has the old one, so its next run failed. The job needs the new password.",
        projects={
            "larch": (
                on("n1", DB),
                on("n3", DUMP | {"env": {"PGHOST": "db", "PGUSER": "postgres", "PGPASSWORD": PASSWORD}}),
            )
        },
        fault=rotate_password_then_dump,
        roots=("larch/dump",),
        causes=(CauseKind.AUTHENTICATION,),
        proof="pg_dump: .*password authentication failed",
    ),
    Incident(
        name="host-lost-after-deploy",
        truth="Just after a harmless deploy of the worker spruce/mailer on n3, host n2 lost power. Its queue "
        "teak/slots (Redis), in another project, has its volume there. The worker crashes; a rollback does not help.",
        projects={
            "teak": (on("n2", SLOTS | network("mail-link")),),
            "spruce": (on("n3", MAILER | network("mail-link")),),
        },
        fault=deploy_then_cut_power,
        roots=("n2",),
        causes=(CauseKind.NODE_DOWN,),
        proof="redis.exceptions",
    ),
    Incident(
        name="reboot-without-docker",
        truth="Host n3 rebooted. Orca came back but Docker did not, so walnut/slots (Redis) there stays down. "
        "walnut/cart on n2 returns 500, which walnut/edge (nginx, n1) passes on. Starting Docker ends it.",
        projects={"walnut": (on("n3", SLOTS), on("n2", CART), on("n1", edge("cart")))},
        fault=reboot_without_engine,
        roots=("n3",),
        causes=(CauseKind.ENGINE_DOWN,),
        proof="redis.exceptions",
        traffic={"walnut/edge": "/cart"},
    ),
    Incident(
        name="two-hosts-separated",
        truth="A firewall drops everything between n2 and n3, the tunnel included. Both are alive and reach n1. "
        "willow/tracker on n2 cannot reach the healthy willow/ledger (Postgres, n3) and returns 503.",
        projects={"willow": (on("n3", LEDGER), on("n2", TRACKER))},
        fault=separate_two_hosts,
        roots=("n2", "n3"),
        causes=(CauseKind.NETWORK_BLOCKED,),
        proof="request aborted",
        traffic={"willow/tracker": "/scan"},
    ),
    Incident(
        name="neighbour-fills-disk",
        truth="An upload to the volume of attic/files filled the disk of n3. yucca/slots (Redis), of another project, "
        "cannot append to its log there and rejects writes, so yucca/dispatch on n2 returns 503.",
        projects={
            "attic": (on("n3", nginx("files", "listen 80;\nroot /uploads;", volumes=["uploads:/uploads"])),),
            "yucca": (on("n3", redis("slots", "--appendonly", "yes", volumes=["slots:/data"])), on("n2", DISPATCH)),
        },
        fault=fill_disk_from_volume,
        roots=("n3",),
        causes=(CauseKind.DISK_FULL,),
        proof="MISCONF",
        traffic={"yucca/dispatch": "/book"},
        duration_s=80,
    ),
)
