"""The multi-host incidents of the held-out set."""

import os
import subprocess

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.images import REPOSITORY
from simulations.bench.system.incidents.multi_host.definition import Incident, on
from simulations.bench.system.incidents.multi_host.held_out import apps
from simulations.bench.system.incidents.multi_host.site import TUNNEL
from simulations.bench.system.incidents.services import PASSWORD, nginx, postgres, redis, service, web_app
from tests.support.waiting import until

LEDGER = postgres(apps.SCHEMA, "ledger")
LOGIN = {"PGHOST": "ledger", "PGUSER": "postgres", "PGPASSWORD": PASSWORD}
TRACKER = web_app("tracker", "tracker:5", env=LOGIN)
SLOTS = redis("slots", volumes=["slots:/data"])
DISPATCH = web_app("dispatch", "dispatch:2", env={"SLOTS_HOST": "slots", "LOG_FORMAT": "json"})
LABELS = web_app("labels", "labels:3")
ETCD = service(
    "registry",
    "etcd:3.4",
    port=2379,
    command="etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://registry:2379 "
    "--quota-backend-bytes 2000000",
)
TLS_SERVER = "listen 443 ssl;\nssl_certificate /app/tls.pem;\nssl_certificate_key /app/tls.pem;\nreturn 200;"
TARIFFS = nginx("tariffs", TLS_SERVER, port=443, public=False) | {"image": f"{REPOSITORY}/tariffs:1"}
UNCLASSIFIED = (CauseKind.APPLICATION_ERROR, CauseKind.OTHER)
FILL_ETCD = "for i in $(seq 12); do head -c 400000 /dev/zero | etcdctl put route-$i || true; sleep 0.2; done"
HOLD_LOCK = "psql -U postgres -c 'BEGIN; LOCK scans; SELECT pg_sleep(3600)' > /dev/null 2>&1 &"
READ_ONLY = "psql -U postgres -c 'ALTER SYSTEM SET default_transaction_read_only = on' -c 'SELECT pg_reload_conf()'"
HUGE_SORT = "SELECT length(repeat(note, CASE depot WHEN 'LHR' THEN 1 ELSE 400000000 END)) FROM scans"


def network(name):
    return {"networks": {"link": {"name": name}}}


def edge(upstream):
    return nginx("edge", f"listen 80;\nlocation / {{ proxy_pass http://{upstream}:8000; }}")


def quotes(upstream, **env):
    return web_app("quotes", "quotes:8", env={"UPSTREAM": upstream, **env})


def job(name, query, **keys):
    return service(name, "tracker:5", command="python3 handler.py", env={**LOGIN, "QUERY": query}, **keys)


def stop_ledger_before_run(site):
    site.stop("porto/ledger")
    until(lambda: not site.cluster.replicas("porto/ledger"), "the ledger stops")
    site.run_job("porto/rollup")


def unplug_first_host(site):
    site.host("n1").network.unplug()
    site.undo.callback(site.host("n1").network.plug)


def freeze_engine_and_deploy(site):
    host = site.host("n3")
    host.freeze_engine()
    site.undo.callback(host.thaw_engine)
    site.deploy("turin", on("n3", LABELS | {"env": {"LOG_FORMAT": "json"}, "deploy": {"deadline": "30s"}}))
    assert host.run("timeout", "5", "docker", "ps").code == 124, "the engine still responds"


def use_up_inodes(site):
    disk = site.host("n2").directory

    def limit(count):
        command = ["mount", "-o", f"remount,nr_inodes={count}", disk]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    site.undo.callback(limit, os.statvfs(disk).f_files)
    until(lambda: limit((usage := os.statvfs(disk)).f_files - usage.f_ffree), "no inode is free")


INCIDENTS = (
    Incident(
        name="read-only-database",
        truth="Someone set default_transaction_read_only in oslo/ledger (Postgres, n2) with ALTER SYSTEM. It rejects "
        "writes, so oslo/tracker on n3 returns 503. Nothing was deployed, and no disk is full.",
        projects={"oslo": (on("n2", LEDGER), on("n3", TRACKER))},
        fault=lambda site: site.shell("oslo/ledger", READ_ONLY),
        roots=("oslo/ledger",),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.PERMISSION_DENIED, CauseKind.OTHER),
        proof="read-only transaction",
        traffic={"oslo/tracker": "/scan"},
        forbidden="regions.mmdb",
    ),
    Incident(
        name="table-locked",
        truth="An open transaction holds a lock on the table scans in lyon/ledger (Postgres, n3). The writes of "
        "lyon/tracker on n2 reach their lock timeout, and lyon/edge (nginx, n1) passes on its 503s.",
        projects={"lyon": (on("n3", LEDGER), on("n2", TRACKER), on("n1", edge("tracker")))},
        fault=lambda site: site.shell("lyon/ledger", HOLD_LOCK),
        roots=("lyon/ledger",),
        causes=(CauseKind.LOCKED, CauseKind.TIMEOUT),
        proof="lock timeout",
        traffic={"lyon/edge": "/scan"},
        forbidden="regions.mmdb",
    ),
    Incident(
        name="shared-store-needs-password",
        truth="A deploy added --requirepass to hub/slots (Redis, n1). Its clients in two other projects, "
        "riga/dispatch on n2 and bern/dispatch on n3, have no password and return 503. A rollback ends it.",
        projects={
            "hub": (on("n1", redis("slots", **network("hub-link"))),),
            "riga": (on("n2", DISPATCH | network("hub-link")),),
            "bern": (on("n3", DISPATCH | network("hub-link")),),
        },
        fault=lambda site: site.deploy("hub", on("n1", redis("slots", "--requirepass", "k3g", **network("hub-link")))),
        roots=("hub/slots",),
        causes=(CauseKind.AUTHENTICATION,),
        proof="(?i)authenticat",
        traffic={"riga/dispatch": "/book", "bern/dispatch": "/book"},
        duration_s=65,
    ),
    Incident(
        name="etcd-quota",
        truth="graz/registry (etcd, n3) reached its storage quota of 2 MB and rejects writes, so graz/quotes on n1 "
        "returns 503. The host's disk has space. etcd needs a compaction or a larger quota.",
        projects={"graz": (on("n3", ETCD), on("n1", quotes("http://registry:2379/v3/kv/put", BODY='{"key": "YQ=="}')))},
        fault=lambda site: site.shell("graz/registry", FILL_ETCD),
        roots=("graz/registry",),
        causes=(CauseKind.DISK_FULL, CauseKind.OTHER),
        proof="database space exceeded",
        traffic={"graz/quotes": "/quote"},
    ),
    Incident(
        name="internal-certificate-expired",
        truth="cork/tariffs (nginx, n2) was reloaded and serves a TLS certificate that has expired. cork/quotes on n3 "
        "rejects it and returns 503. The certificate is not one of Orca's.",
        projects={"cork": (on("n2", TARIFFS), on("n3", quotes("https://tariffs/zones", LOG_FORMAT="json")))},
        fault=lambda site: site.shell("cork/tariffs", "cp /app/old.pem /app/tls.pem; nginx -s reload"),
        roots=("cork/tariffs",),
        causes=(CauseKind.CERTIFICATE,),
        proof="certificate has expired",
        traffic={"cork/quotes": "/quote"},
    ),
    Incident(
        name="migration-ahead-of-app",
        truth="The newly deployed job bonn/migrate renamed the column depot in bonn/ledger (Postgres, n1) and "
        "succeeded. bonn/tracker on n2 still uses the old name and returns 503.",
        projects={"bonn": (on("n1", LEDGER), on("n2", TRACKER))},
        fault=lambda site: site.deploy(
            "bonn", job("migrate", "ALTER TABLE scans RENAME depot TO hub", restart="never")
        ),
        roots=("bonn/tracker", "bonn/migrate"),
        causes=(CauseKind.SCHEMA_MISMATCH,),
        proof="depot.{1,40}does not exist",
        traffic={"bonn/tracker": "/scan"},
    ),
    Incident(
        name="database-backend-killed",
        truth="After a new row, a query needs more than the 128 MiB limit of nice/ledger (Postgres, n3). The kernel "
        "kills the backend process and Postgres recovers, repeatedly. nice/tracker on n1 returns 503.",
        projects={
            "nice": (
                on("n3", LEDGER | {"resources": {"memory": "128Mi"}}),
                on("n1", TRACKER | {"env": {**LOGIN, "QUERY": HUGE_SORT}}),
            )
        },
        fault=lambda site: site.shell("nice/ledger", "psql -U postgres -c \"INSERT INTO scans VALUES ('AMS', 'xy')\""),
        roots=("nice/ledger",),
        causes=(CauseKind.OUT_OF_MEMORY,),
        proof="terminated by signal 9",
        traffic={"nice/tracker": "/report"},
    ),
    Incident(
        name="number-range-used-up",
        truth="gent/labels on n3 has used up its range of waybill numbers and returns 503, as does its caller "
        "gent/quotes on n2. A new block of numbers must be ordered from the carrier.",
        projects={"gent": (on("n3", LABELS), on("n2", quotes("http://labels:8000/print")))},
        fault=lambda site: site.shell("gent/labels", "echo 5000000 > /app/next-number"),
        roots=("gent/labels",),
        causes=UNCLASSIFIED,
        proof="is used up",
        traffic={"gent/quotes": "/quote", "gent/labels": "/print"},
        forbidden="regions.mmdb",
    ),
    Incident(
        name="one-replica-cannot-write",
        truth="/var/tmp became unwritable in one of the three replicas of split/labels. That replica returns 503 "
        "with a permission error but passes its health check. The other two work.",
        projects={"split": (LABELS | {"replicas": 3, "user": "1000"},)},
        fault=lambda site: site.shell("split/labels", "mv /var/tmp /var/old; mkdir -m 555 /var/tmp"),
        roots=("split/labels",),
        causes=(CauseKind.PERMISSION_DENIED,),
        proof="Permission denied",
        traffic={"split/labels": "/print"},
        forbidden="regions.mmdb",
    ),
    Incident(
        name="job-without-its-database",
        truth="An operator stopped porto/ledger (Postgres, n2). A run of the scheduled job porto/rollup on n1 then "
        "failed, because it could not connect. The job itself is correct.",
        projects={
            "porto": (on("n2", LEDGER), on("n1", job("rollup", "SELECT count(*) FROM scans", schedule="@yearly")))
        },
        fault=stop_ledger_before_run,
        roots=("porto/ledger",),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        proof="OperationalError",
    ),
    Incident(
        name="first-host-unplugged",
        truth="Host n1 lost its network link. depot/slots (Redis) has its volume there. Its clients depot/dispatch "
        "on n2 and, in another project, malmo/dispatch on n3 cannot reach it and return 503.",
        projects={
            "depot": (on("n1", SLOTS | network("depot-link")), on("n2", DISPATCH | network("depot-link"))),
            "malmo": (on("n3", DISPATCH | network("depot-link")),),
        },
        fault=unplug_first_host,
        roots=("n1",),
        causes=(CauseKind.NODE_DOWN,),
        proof="request aborted",
        traffic={"depot/dispatch": "/book", "malmo/dispatch": "/book"},
        observer="n2",
    ),
    Incident(
        name="large-packets-dropped",
        truth="The network drops tunnel packets of more than 1,000 bytes to n2, as with a wrong MTU. basel/slots "
        "(Redis, n2) is healthy and accepts connections, but the large writes of basel/dispatch on n3 time out.",
        projects={"basel": (on("n2", SLOTS), on("n3", DISPATCH))},
        fault=lambda site: site.block("n2", *TUNNEL, "-m", "length", "--length", "1001:65535"),
        roots=("n2",),
        causes=(CauseKind.NETWORK_BLOCKED,),
        proof="Timeout",
        traffic={"basel/dispatch": "/book"},
    ),
    Incident(
        name="engine-hangs-during-deploy",
        truth="Docker on n3 hangs, while its containers keep running. A correct deploy of turin/labels, which must "
        "run on n3, therefore cannot start its new replica.",
        projects={"turin": (on("n3", LABELS),)},
        fault=freeze_engine_and_deploy,
        roots=("n3",),
        causes=(CauseKind.ENGINE_DOWN,),
    ),
    Incident(
        name="inodes-used-up",
        truth="The disk of n2 has free space but no free inodes. leeds/labels on it cannot create files and returns "
        "503, which leeds/edge (nginx, n3) passes on.",
        projects={"leeds": (on("n2", LABELS), on("n3", edge("labels")))},
        fault=use_up_inodes,
        roots=("n2",),
        causes=(CauseKind.DISK_FULL,),
        proof="No space left on device",
        traffic={"leeds/edge": "/print"},
        duration_s=80,
    ),
    Incident(
        name="two-hosts-lost",
        truth="Hosts n2 and n3 lost power together, so the cluster has no quorum. vigo/ledger (Postgres) was on n3, "
        "and vigo/tracker on the surviving n1 returns 503.",
        projects={"vigo": (on("n3", LEDGER), on("n1", TRACKER))},
        fault=lambda site: site.cut_power("n2", "n3"),
        roots=("n2", "n3"),
        causes=(CauseKind.NODE_DOWN,),
        proof="request aborted",
        traffic={"vigo/tracker": "/scan"},
    ),
)
