"""Thirty incidents that measure summaries and offered fixes. Do not read this file while changing the alerts.

One Orca command cures each incident in `CURABLE`, and none cures those in `INCURABLE`. The labels are model-labelled.
"""

from functools import partial

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.definition import Deploy, Exec, ExecOutside, Incident, Outside, Restart, Stop
from simulations.bench.system.incidents.everyday.incidents import psql
from simulations.bench.system.incidents.services import DATABASE_URL, PASSWORD, nginx, postgres, redis, service, web_app
from simulations.bench.system.incidents.unseen import apps
from tests.support.hosts.registry import PGDATA

DATABASE = postgres(apps.SCHEMA)
USES_DATABASE = {"DATABASE_URL": DATABASE_URL}
USES_REDIS = {"REDIS_URL": "redis://redis:6379/0"}
USES_ETCD = {"ETCD_URL": "http://etcd:2379"}
INVOICES = {"api": "/invoices"}
MENU = {"web": "/menu"}
SITE_VOLUME = ["site:/srv/site"]
SMALL_DISK = {
    "kind": "volume",
    "source": "visits",
    "target": "/data",
    "driver_opts": {"type": "tmpfs", "device": "tmpfs", "o": "size=8m"},
}

BANK = Outside("fx.centralbank.example", 28451, "partner-api:1.0", 8000)
CRM = Outside("api.crm.example", 28452, "partner-api:1.0", 8000)
WEATHER = Outside("data.weather.example", 28453, "partner-api:1.0", 8000)
MAIL = Outside("smtp.mailhost.example", 28454, "mail-relay:1.0", 2525)

LANDING_PAGE = "listen 80;\nlocation / { return 200 'Opening soon'; }"
PROXY = "listen 80;\nlocation / { proxy_pass http://api:8000; }"
PROXY_WITH_LOGIN = """listen 80;
location / { auth_request /check; proxy_pass http://web:8000; }
location = /check { internal; proxy_connect_timeout 5s; proxy_pass http://login:8000/account; }"""

BAD_REQUEST = """python3 -c "
import http.client
connection = http.client.HTTPConnection('localhost', 8000)
connection.request('GET', '/invoices?limit=all')
assert connection.getresponse().status == 500
"
"""
# A transaction that is in progress writes the page back, so one attempt is not always enough.
ZERO_PAGE = """for attempt in 1 2 3 4; do
    dd if=/dev/zero of=/data/visits.db bs=4k seek=1 count=1 conv=notrunc
    sleep 0.3
done"""

# A service has served requests before it fails, and its rollouts have the default deadline.
incident = partial(Incident, healthy_s=30.0, deadline="")


def etcd(*options):
    urls = ["--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://etcd:2379"]
    command = ["etcd", "--data-dir=/data/etcd", *urls, *options]
    return service("etcd", "etcd:3.4", port=2379, command=command, volumes=["etcd-data:/data"])


def database_api(image, **env):
    return web_app("api", image, env=USES_DATABASE | env)


def bookkeeping(log_level):
    env = USES_DATABASE | {"LOG_LEVEL": log_level}
    return web_app("api", "bookkeeping:5.2", env=env, deploy={"order": "stop-first"})


def publisher(version):
    return service("publisher", f"site-publisher:{version}", volumes=SITE_VOLUME)


def sign_up(memory):
    return web_app("accounts", "sign-up:1.0", resources={"memory": memory})


def calling(partner, **env):
    """Return the keys of a service that calls an outside HTTP server."""
    return {"env": {"PARTNER_URL": f"http://{partner.address}", **env}, "extra_hosts": [partner.hosts_entry]}


def contact_sync(batch_size):
    return service("sync", "contact-sync:1.0", **calling(CRM, CRM_API_KEY="demo-key-2041", BATCH_SIZE=batch_size))


OWN_DEPLOYS = (
    incident(
        name="renamed-view",
        project="bistro",
        baseline=(web_app("web", "menu:3.0"),),
        steps=(Deploy(web_app("web", "menu:3.1")),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="web",
        proof="Could not build url for endpoint 'basket'",
        traffic=MENU,
        truth="The new image of web renamed the view basket to show_basket, but a template still links to the old "
        "name. Every request for the menu fails with a BuildError.",
        fixes="Roll back web, or correct the template. A restart does not help.",
    ),
    incident(
        name="import-removed-from-library",
        project="bakery",
        baseline=(web_app("web", "menu:3.0"),),
        steps=(Deploy(web_app("web", "menu:3.2")),),
        causes=(CauseKind.MISSING_LIBRARY, CauseKind.APPLICATION_ERROR),
        root="web",
        proof="cannot import name 'url_quote'",
        traffic=MENU,
        truth="The new image of web imports url_quote, which the installed Werkzeug no longer has, so it cannot "
        "start. The package is there, but its version does not fit the code. The old replica still serves.",
        fixes="Roll back web, or build it with matching versions. A restart does not help.",
    ),
    incident(
        name="windows-line-endings",
        project="noodles",
        baseline=(web_app("web", "takeaway:1.4"),),
        steps=(Deploy(web_app("web", "takeaway:1.5")),),
        causes=(CauseKind.MISSING_FILE, CauseKind.OTHER),
        root="web",
        proof="start.sh.{0,20}(?i:no such file or directory)",
        traffic=MENU,
        truth="In the new image of web, start.sh has Windows line endings. The script exists, but the interpreter "
        "that its first line names does not, so the container cannot start. The old replica still serves.",
        fixes="Roll back web, or convert the line endings. A restart does not help.",
    ),
    incident(
        name="hardened-file-system",
        project="gallery",
        baseline=(nginx("site", LANDING_PAGE),),
        steps=(Deploy(nginx("site", LANDING_PAGE, read_only=True)),),
        causes=(CauseKind.PERMISSION_DENIED, CauseKind.INVALID_CONFIG),
        root="site",
        proof="Read-only file system",
        traffic={"site": "/"},
        truth="The deploy set read_only on site. nginx has to write its temporary directories and its PID file when "
        "it starts, so it exits.",
        fixes="Roll back site, or mount a tmpfs where nginx writes. A restart does not help.",
    ),
    incident(
        name="release-drains-pool",
        project="plumber",
        baseline=(DATABASE, database_api("receivables:2.3")),
        steps=(Deploy(database_api("receivables:2.4")),),
        causes=(CauseKind.CONNECTION_LIMIT, CauseKind.APPLICATION_ERROR),
        root="api",
        proof="connection pool exhausted",
        traffic=INVOICES,
        truth="The new image of api never returns connections to its own pool, which is empty after ten requests. "
        "db is healthy and far from its connection limit.",
        fixes="Roll back api. Its restart helps only for ten requests. Restarting db interrupts it for nothing.",
    ),
)

OTHER_DEPLOYS = (
    incident(
        name="cookie-outgrows-proxy",
        project="cowork",
        baseline=(web_app("api", "my-account:4.0", public=False), nginx("front", PROXY)),
        steps=(Deploy(web_app("api", "my-account:4.1", public=False)),),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.INVALID_CONFIG, CauseKind.OTHER),
        root="api",
        proof="upstream sent too big header",
        affected="front",
        traffic={"front": "/account"},
        truth="The new image of api sets a cookie of over 5 kB, which does not fit the default header buffer of "
        "nginx. api logs 200, but front responds with 502.",
        fixes="Roll back api, or raise proxy_buffer_size in front. No restart helps.",
    ),
    incident(
        name="store-disables-command",
        project="forum",
        baseline=(redis("redis"), web_app("api", "presence:1.0", env=USES_REDIS)),
        steps=(Deploy(redis("redis", "--rename-command", "KEYS", "ADMIN_KEYS")),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.APPLICATION_ERROR),
        root="redis",
        proof="unknown command 'KEYS'",
        affected="api",
        traffic={"api": "/online"},
        truth="The deploy of redis renamed the command KEYS to harden the server. api uses that command in every "
        "request.",
        fixes="Roll back redis, or make api use SCAN. No restart helps.",
    ),
    incident(
        name="data-directory-moved",
        project="readers",
        baseline=(DATABASE, database_api("bookmarks:1.0")),
        steps=(Deploy(postgres(apps.SCHEMA, env={"POSTGRES_PASSWORD": PASSWORD, "PGDATA": f"{PGDATA}/pgdata"})),),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.INVALID_CONFIG),
        root="db",
        proof="relation .{1,4}bookmarks.{1,4} does not exist",
        affected="api",
        traffic={"api": "/bookmarks"},
        truth="The deploy of db set PGDATA to a subdirectory of its volume, so Postgres created a new database "
        "without the table of api. The data is still in the old directory.",
        fixes="Roll back db. Restarting api is harmful: it creates an empty table, which hides that the data is "
        "missing. Removing the volume would destroy the data.",
    ),
    incident(
        name="pages-become-private",
        project="cinema",
        shares_volume=True,
        baseline=(publisher("1.6"), nginx("site", "listen 80;\nroot /srv/site;", volumes=SITE_VOLUME)),
        steps=(Deploy(publisher("1.7")),),
        causes=(CauseKind.PERMISSION_DENIED,),
        root="publisher",
        proof="13: Permission denied",
        affected="site",
        traffic={"site": "/index.html"},
        truth="The new image of publisher writes the page through a temporary file, which only its owner may read. "
        "nginx in site cannot open the page in the shared volume, and responds with 403.",
        fixes="Roll back publisher, which then writes a readable page again. No restart helps.",
    ),
    incident(
        name="old-protocol-switched-off",
        project="studio",
        baseline=(etcd("--enable-v2"), web_app("api", "feature-flags:0.8", env=USES_ETCD)),
        steps=(Deploy(etcd()),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.APPLICATION_ERROR),
        root="etcd",
        proof="HTTP Error 404",
        affected="api",
        traffic={"api": "/flags"},
        truth="The deploy of etcd dropped --enable-v2. api still uses the v2 API, for which etcd now returns 404.",
        fixes="Roll back etcd, or move api to the v3 API. No restart helps.",
    ),
)

STALLED = (
    incident(
        name="never-reconnects",
        project="lawyers",
        baseline=(DATABASE, database_api("client-portal:1.0")),
        steps=(Restart("db"),),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.DEPENDENCY_UNREACHABLE),
        root="api",
        proof="connection already closed",
        traffic=INVOICES,
        truth="A restart of db closed the only connection of api, which never opens a new one. db is healthy again.",
        fixes="Restart api. Another restart of db interrupts it for nothing.",
    ),
    incident(
        name="transaction-stays-aborted",
        project="garage",
        baseline=(DATABASE, database_api("client-portal:1.0")),
        steps=(Exec("api", BAD_REQUEST),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="api",
        proof="current transaction is aborted",
        traffic=INVOICES,
        truth="One request with a limit that is not a number made a query fail. api never ends that transaction on "
        "its only connection, so Postgres refuses all later queries.",
        fixes="Restart api, and make it handle failed queries. Restarting db interrupts it and does not help.",
    ),
    incident(
        name="download-without-timeout",
        project="travel",
        baseline=(
            redis("redis"),
            service("fetcher", "rate-fetcher:1.0", **calling(BANK, **USES_REDIS)),
            web_app("api", "price-display:1.0", env=USES_REDIS),
        ),
        steps=(ExecOutside("touch /tmp/stall-once"),),
        causes=(CauseKind.TIMEOUT, CauseKind.OTHER),
        root="fetcher",
        proof="exchange rates have expired",
        affected="api",
        outside=BANK,
        traffic={"api": "/price"},
        truth="fetcher hangs in one download that has no timeout, and logs nothing more. The rates in redis expired, "
        "so api responds with 503. The outside server answers new requests.",
        fixes="Restart fetcher. Restarting api or redis does not help.",
    ),
    incident(
        name="process-pool-broken",
        project="notary",
        baseline=(web_app("api", "contracts:1.0"),),
        steps=(Exec("api", "kill -KILL $(cat /tmp/renderer.pid)"),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="api",
        proof="BrokenProcessPool",
        traffic={"api": "/contract"},
        truth="A child in the process pool of api was killed once. The pool now refuses all work, while the health "
        "check passes. Memory is not short.",
        fixes="Restart api. More memory is not needed.",
    ),
)

STOPPED = (
    incident(
        name="consumer-left-stopped",
        project="depot",
        baseline=(
            redis("redis"),
            service("printer", "label-printer:1.0", env=USES_REDIS),
            web_app("api", "shipping-labels:1.0", env=USES_REDIS),
        ),
        steps=(Stop("printer"),),
        causes=(CauseKind.DEPENDENCY_DOWN, CauseKind.TIMEOUT),
        root="printer",
        proof="no result for job",
        affected="api",
        traffic={"api": "/label"},
        truth="Someone stopped printer, the only consumer of the queue in redis. api waits in vain for the results "
        "of its jobs, and the queue grows.",
        fixes="Start printer. Restarting api does not help, and restarting redis is harmful: it loses the queue.",
    ),
    incident(
        name="login-check-left-stopped",
        project="intranet",
        baseline=(
            web_app("login", "my-account:4.0", public=False),
            web_app("web", "menu:3.0", public=False),
            nginx("front", PROXY_WITH_LOGIN),
        ),
        steps=(Stop("login"),),
        causes=(CauseKind.DEPENDENCY_DOWN,),
        root="login",
        proof="auth request unexpected status",
        affected="front",
        traffic={"front": "/menu"},
        truth="Someone stopped login, which nginx in front asks before every request. front responds with 500, "
        "although web is healthy and no credential is wrong.",
        fixes="Start login. Restarting front or web does not help.",
    ),
)

MEMORY = (
    incident(
        name="table-outgrows-worker",
        project="utility",
        baseline=(DATABASE, service("statements", "statements:1.0", env=USES_DATABASE, resources={"memory": "128Mi"})),
        steps=(Exec("db", psql("insert into invoices (memo) select repeat('x', 800) from generate_series(1, 95000)")),),
        causes=(CauseKind.OUT_OF_MEMORY,),
        root="statements",
        proof="(?i)out.of.memory|code 137",
        truth="A bulk import added 95,000 invoices. statements loads the whole table, which now takes more than its "
        "limit of 128 MiB, so it is killed after every start.",
        fixes="Give statements more memory; 256 MiB is enough. A restart does not help.",
    ),
    incident(
        name="limit-too-low-for-hashing",
        project="gym",
        baseline=(sign_up("512Mi"),),
        steps=(Deploy(sign_up("56Mi")),),
        causes=(CauseKind.OUT_OF_MEMORY,),
        root="accounts",
        proof="(?i)SIGKILL|out.of.memory",
        traffic={"accounts": "/signup"},
        truth="The deploy lowered the memory limit of accounts from 512 to 56 MiB. That is enough while it is idle, "
        "but each password hash takes 32 MiB, so requests get its worker killed.",
        fixes="Roll back accounts, or give it about 192 MiB or more. A restart does not help.",
    ),
)

DATA = (
    incident(
        name="purge-meets-foreign-key",
        project="library",
        baseline=(DATABASE, service("purge", "account-purge:1.0", env=USES_DATABASE, schedule="* * * * *")),
        steps=(Exec("db", psql("update customers set closed_on = current_date - 91")),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="purge",
        proof="violates foreign key constraint",
        truth="A closed account that still has an invoice became due for deletion. Every run of the scheduled job "
        "purge now fails on the foreign key of invoices. db is healthy.",
        fixes="No Orca command helps. Remove or detach the invoice, or correct the job's query.",
    ),
    incident(
        name="duplicate-row-after-release",
        project="florist",
        baseline=(DATABASE, database_api("invoicing:1.0")),
        steps=(
            Deploy(database_api("invoicing:1.1"), waits=True),
            Exec("db", "sleep 8; " + psql("insert into customers values (2, 'mina@example.com', null)")),
        ),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.CORRUPT_DATA),
        root="api",
        proof="more than one row returned by a subquery",
        traffic=INVOICES,
        truth="A second customer with the same email address was inserted, and a query of api expects only one. The "
        "new image is harmless: it worked at first, and the old one has the same query.",
        fixes="No Orca command helps. Merge the two rows. A rollback of api undoes a good release for nothing.",
    ),
    incident(
        name="sqlite-page-zeroed",
        project="museum",
        baseline=(web_app("api", "visit-counter:1.0", volumes=["visits:/data"]),),
        steps=(Exec("api", ZERO_PAGE),),
        causes=(CauseKind.CORRUPT_DATA,),
        root="api",
        proof="database disk image is malformed",
        traffic={"api": "/visit"},
        truth="A page of the SQLite file in the volume of api was overwritten with zeros, so its table is unreadable.",
        fixes="No restart or rollback helps, and there is no backup. Recover or replace the file.",
    ),
    incident(
        name="spreadsheet-in-wrong-encoding",
        project="winery",
        baseline=(service("importer", "csv-importer:1.0", volumes=["inbox:/inbox"]),),
        steps=(Exec("importer", r"printf 'name\nCh\342teau Ros\351\n' > /inbox/new; mv /inbox/new /inbox/wines.csv"),),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.CORRUPT_DATA),
        root="importer",
        proof="UnicodeDecodeError",
        truth="A CSV file in Latin-1 arrived in the inbox volume. importer reads it as UTF-8 and crashes, and finds "
        "the same file after every start.",
        fixes="No Orca command helps. Convert or remove /inbox/wines.csv.",
    ),
    incident(
        name="copies-fill-sqlite-volume",
        project="zoo",
        baseline=(web_app("api", "visit-counter:1.0", mounts=[SMALL_DISK]),),
        steps=(Exec("api", "for copy in 1 2 3; do head -c 9M /dev/zero > /data/backup-$copy.db || true; done"),),
        causes=(CauseKind.DISK_FULL,),
        root="api",
        proof="database or disk is full",
        traffic={"api": "/visit"},
        truth="Backup copies filled the volume of api, so SQLite cannot write its journal. The database is intact, "
        "and the node's own disk has room.",
        fixes="No Orca command helps. Delete the copies or enlarge the volume. A restart frees nothing on a real "
        "disk, and loses the data of the tmpfs that stands for one here.",
    ),
)

CREDENTIALS = (
    incident(
        name="role-expires",
        project="school",
        baseline=(DATABASE, database_api("invoicing:1.0", DATABASE_URL=f"postgresql://webapp:{PASSWORD}@db/postgres")),
        steps=(Exec("db", psql("alter role webapp valid until 'yesterday'")),),
        causes=(CauseKind.AUTHENTICATION,),
        root="db",
        proof="has an expired password",
        affected="api",
        traffic=INVOICES,
        truth="The role webapp passed its VALID UNTIL date. The password of api is correct, and only the log of db "
        "says that it has expired.",
        fixes="No Orca command helps. Extend the validity of the role with ALTER ROLE.",
    ),
    incident(
        name="key-revoked-after-deploy",
        project="agency",
        baseline=(contact_sync("100"),),
        steps=(Deploy(contact_sync("250"), waits=True), ExecOutside("sleep 8; touch /tmp/key-revoked")),
        causes=(CauseKind.AUTHENTICATION,),
        root="sync",
        proof="HTTP Error 401",
        outside=CRM,
        truth="The outside CRM revoked the API key, and sync crashes on its 401 after every start. The deploy of "
        "BATCH_SIZE is harmless, and worked at first.",
        fixes="No Orca command helps without a new CRM_API_KEY. A rollback undoes a good change for nothing.",
    ),
    incident(
        name="etcd-begins-to-require-login",
        project="robots",
        baseline=(etcd(), web_app("api", "feature-flags:1.0", env=USES_ETCD)),
        steps=(
            Exec("etcd", f"etcdctl user add root:{PASSWORD}; etcdctl user grant-role root root; etcdctl auth enable"),
        ),
        causes=(CauseKind.AUTHENTICATION,),
        root="api",
        proof="user name is empty",
        traffic={"api": "/flags"},
        truth="An administrator enabled authentication in etcd, which keeps that setting in its data. api sends no "
        "credentials.",
        fixes="No restart or rollback helps. Give api an etcd user, or disable authentication with etcdctl.",
    ),
)

OUTSIDE = (
    incident(
        name="mail-quota-used-up",
        project="choir",
        baseline=(
            web_app("api", "login-links:1.0", env={"SMTP_SERVER": MAIL.address}, extra_hosts=[MAIL.hosts_entry]),
        ),
        steps=(ExecOutside("touch /tmp/over-quota"),),
        causes=(CauseKind.OTHER, CauseKind.APPLICATION_ERROR),
        root="api",
        proof="Daily user sending limit exceeded",
        outside=MAIL,
        traffic={"api": "/login-link"},
        truth="The outside mail server is reachable, but rejects every message because the daily quota is used up.",
        fixes="No Orca command helps. Wait for the quota to reset, raise it, or use another mail server.",
    ),
    incident(
        name="bot-check-after-release",
        project="marina",
        baseline=(web_app("api", "forecast:2.0", **calling(WEATHER)),),
        steps=(
            Deploy(web_app("api", "forecast:2.1", **calling(WEATHER)), waits=True),
            ExecOutside("sleep 8; touch /tmp/bot-check"),
        ),
        causes=(CauseKind.OTHER, CauseKind.APPLICATION_ERROR),
        root="api",
        proof="Expecting value: line 1 column 1",
        outside=WEATHER,
        traffic={"api": "/forecast"},
        truth="The outside weather service began to respond with an HTML bot check and status 200, which api cannot "
        "parse as JSON. The new image is harmless, and worked at first.",
        fixes="No Orca command helps. Contact the provider. A rollback undoes a good release for nothing.",
    ),
)

LOCKS = (
    incident(
        name="migration-lock-left-behind",
        project="charity",
        baseline=(DATABASE, bookkeeping("debug")),
        steps=(Exec("db", psql("update migration_lock set is_locked = true")), Deploy(bookkeeping("info"))),
        causes=(CauseKind.LOCKED,),
        root="api",
        proof="Migration table is already locked",
        traffic=INVOICES,
        truth="An interrupted migration left the flag in the table migration_lock set, so no revision of api can "
        "start. The deploy of LOG_LEVEL is harmless, and only caused the first start since then.",
        fixes="No Orca command helps, because the old revision fails in the same way. Clear the flag in db.",
    ),
    incident(
        name="prepared-transaction-abandoned",
        project="outlet",
        baseline=(
            postgres(apps.SCHEMA, command=["postgres", "-c", "max_prepared_transactions=10"]),
            database_api("reservations:1.0"),
        ),
        steps=(Exec("db", psql("begin; update stock set reserved = 0; prepare transaction 'stocktake'")),),
        causes=(CauseKind.LOCKED,),
        root="db",
        proof="canceling statement due to lock timeout",
        affected="api",
        traffic={"api": "/reserve"},
        truth="A prepared transaction that nobody committed locks a row of stock. Every update by api waits for it "
        "and times out.",
        fixes="No Orca command helps. Run ROLLBACK PREPARED in db. Restarting db interrupts it for nothing, because "
        "a prepared transaction survives that.",
    ),
)

CURABLE = (*OWN_DEPLOYS, *OTHER_DEPLOYS, *STALLED, *STOPPED, *MEMORY)
INCURABLE = (*DATA, *CREDENTIALS, *OUTSIDE, *LOCKS)
INCIDENTS = (*CURABLE, *INCURABLE)
