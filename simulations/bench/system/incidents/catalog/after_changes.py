"""The incidents that follow a change, which is either guilty or harmless."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents.catalog.builders import (
    DATABASE,
    EVERY_MINUTE,
    USES_DATABASE,
    calling,
    database_api,
    incident,
    job_incident,
    redis_api,
    sql,
    supplier,
)
from simulations.bench.system.incidents.definition import Deploy, Exec, ExecOutside, Outside, SetSecret
from simulations.bench.system.incidents.services import nginx, redis, service, web_app

WHOLESALER = supplier("api.wholesale.example", 28461)
PRINTER = supplier("api.printshop.example", 28462)
COURIER = Outside("api.courier.example", 28463, "courier-api:1.0", 8443)

ARCHIVE = "listen 80;\nclient_max_body_size 20m;\nlocation / { return 204; }"
TIDIED_ARCHIVE = "listen 80;\nserver_tokens off;\nlocation / { return 204; }"
PROXY = "listen 80;\nlocation / { proxy_pass http://api:8000; }"


def dump(version):
    return service("dump", f"db-dump:{version}", env=USES_DATABASE, schedule=EVERY_MINUTE)


def reports(timeout_s):
    options = f"--bind 0.0.0.0:8000 --workers 6 --timeout {timeout_s}"
    return web_app("reports", "monthly-report:1.0", env={"GUNICORN_CMD_ARGS": options})


def opening_hours(**env):
    return web_app("web", "opening-hours:1.8", env=env)


def catalog(**env):
    return web_app("catalog", "product-catalog:1.0", public=False, env=env)


def interest(version):
    return service("interest", f"interest:{version}", env=USES_DATABASE)


def tracking(version):
    return web_app("api", f"parcel-tracking:{version}", **calling(COURIER, "https"))


def reorder(page_size):
    return web_app("api", "reorder:1.0", **calling(PRINTER, PAGE_SIZE=page_size))


OWN_IMAGES = (
    incident(
        name="naive-and-aware-times",
        project="grocer",
        baseline=(web_app("api", "coupons:5.3"),),
        steps=(Deploy(web_app("api", "coupons:5.4")),),
        causes=(CauseKind.APPLICATION_ERROR,),
        root="api",
        proof="compare offset-naive and offset-aware datetimes",
        traffic={"api": "/checkout"},
        truth="The new image of api compares the current time in UTC with a coupon's end, which has no time zone. "
        "The third of the checkouts that have a coupon fail. The errors about metrics and a header are routine.",
        fixes="Roll back api, or correct the comparison. A restart does not help.",
    ),
    incident(
        name="application-becomes-factory",
        project="barber",
        baseline=(web_app("web", "opening-hours:1.8"),),
        steps=(Deploy(web_app("web", "opening-hours:2.0")),),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.INVALID_CONFIG),
        root="web",
        proof="Failed to find attribute 'app' in 'app'",
        traffic={"web": "/hours"},
        truth="The new image of web has a factory function instead of the object app, but still starts gunicorn with "
        "app:app, so it exits. The old replica still serves.",
        fixes="Roll back web, or start it with app:create_app(). A restart does not help.",
    ),
    job_incident(
        name="bash-option-in-sh",
        project="vets",
        baseline=(DATABASE, dump(3)),
        steps=(Deploy(dump(4)),),
        causes=(CauseKind.APPLICATION_ERROR, CauseKind.INVALID_CONFIG),
        root="dump",
        proof="Illegal option -o pipefail",
        truth="The script in the new image of the scheduled job dump sets pipefail, which its /bin/sh lacks. Every "
        "run exits before it dumps anything. db is healthy.",
        fixes="Roll back dump, or run the script with bash. Another run or a restart of db does not help.",
    ),
    incident(
        name="required-column-without-default",
        project="deli",
        baseline=(DATABASE, database_api("order-desk:1.13")),
        steps=(Deploy(database_api("order-desk:1.14")),),
        causes=(CauseKind.SCHEMA_MISMATCH, CauseKind.APPLICATION_ERROR),
        root="api",
        proof="contains null values",
        traffic={"api": "/orders"},
        truth="The new image of api adds a NOT NULL column without a default when it starts. The table orders has "
        "rows, so the migration fails and api exits. The schema is unchanged, and the old replica still serves.",
        fixes="Roll back api, or give the column a default. No restart helps.",
    ),
)

OWN_SETTINGS = (
    incident(
        name="city-is-no-time-zone",
        project="brewery",
        baseline=(opening_hours(SHOP_TIME_ZONE="UTC", SHOP_NAME="Taproom"),),
        steps=(Deploy(opening_hours(SHOP_TIME_ZONE="Europe/Munich", SHOP_NAME="The Taproom")),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="web",
        proof="No time zone found with key Europe/Munich",
        traffic={"web": "/hours"},
        truth="The deploy set SHOP_TIME_ZONE of web to Europe/Munich, which is not a time zone, so every request "
        "fails. The change of SHOP_NAME is harmless. The traceback also shows a fallback to the package "
        "tzdata, which is not installed and lacks that name too.",
        fixes="Roll back web, or set Europe/Berlin. A restart does not help.",
    ),
    incident(
        name="worker-timeout-too-short",
        project="auditors",
        baseline=(reports(30),),
        steps=(Deploy(reports(1)),),
        causes=(CauseKind.TIMEOUT, CauseKind.INVALID_CONFIG),
        root="reports",
        proof="WORKER TIMEOUT",
        traffic={"reports": "/report"},
        truth="The deploy lowered gunicorn's --timeout in GUNICORN_CMD_ARGS from 30 s to 1 s. A report takes over "
        "2 s, so gunicorn aborts the workers that write one. Memory is not short, although gunicorn's log "
        "suggests it.",
        fixes="Roll back reports, or raise the timeout. A restart, more memory or more replicas do not help.",
    ),
    incident(
        name="redis-database-out-of-range",
        project="pool",
        baseline=(redis("redis"), redis_api("box-office:1.0", "redis://redis:6379/15")),
        steps=(Deploy(redis_api("box-office:1.0", "redis://redis:6379/16")),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="api",
        proof="DB index is out of range",
        traffic={"api": "/ticket"},
        truth="The deploy changed REDIS_URL of api to database 16, but Redis has only 0 to 15. redis is healthy. The "
        "errors about metrics and a header are routine.",
        fixes="Roll back api, or give redis more databases. No restart helps.",
    ),
    incident(
        name="secret-ends-in-newline",
        project="lamps",
        secrets={"supplier_token": "demo-token-7731"},
        baseline=(web_app("web", "showroom:1.0", **calling(WHOLESALER, SUPPLIER_TOKEN="${secrets.supplier_token}")),),
        steps=(SetSecret("supplier_token", "demo-token-8842\n"),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="web",
        proof="Invalid header value",
        outside=WHOLESALER,
        traffic={"web": "/items"},
        truth="The secret supplier_token was set to a value that ends in a newline, which redeployed web. Python "
        "refuses to send it in a header. The outside server is healthy, and has rejected nothing.",
        fixes="Set the secret again without the newline. A restart does not help, and a rollback helps only if it "
        "brings back the earlier value.",
    ),
)

OTHER_DEPLOYS = (
    incident(
        name="upload-limit-dropped",
        project="records",
        baseline=(
            nginx("archive", ARCHIVE, public=False),
            service("uploader", "scan-uploader:1.0", env={"ARCHIVE_URL": "http://archive/scans"}),
        ),
        steps=(Deploy(nginx("archive", TIDIED_ARCHIVE, public=False)),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="archive",
        proof="HTTP Error 413|client intended to send too large body",
        affected="uploader",
        truth="The new nginx configuration of archive lacks client_max_body_size, so the default of 1 MB applies. "
        "uploader sends 1.2 MB, and crashes on the 413 after every start.",
        fixes="Roll back archive, or restore the limit. No restart helps.",
    ),
    incident(
        name="protected-mode-returns",
        project="theatre",
        baseline=(redis("redis"), redis_api("front-desk:1.0")),
        steps=(Deploy(redis("redis", command=["redis-server", "--maxmemory-policy", "allkeys-lru"])),),
        causes=(CauseKind.INVALID_CONFIG, CauseKind.AUTHENTICATION),
        root="redis",
        proof="running in protected mode|while writing to socket",
        affected="api",
        traffic={"api": "/ticket"},
        truth="The new command of redis lacks --protected-mode no. Redis runs and passes its health check, but turns "
        "away every client on another address, so api fails, mostly with a reset connection. The new eviction "
        "policy is harmless.",
        fixes="Roll back redis, or give it a password or the option. No restart helps.",
    ),
    incident(
        name="internal-name-not-trusted",
        project="furniture",
        baseline=(catalog(), web_app("web", "showroom:1.0", env={"SUPPLIER_URL": "http://catalog:8000"})),
        steps=(Deploy(catalog(TRUSTED_HOSTS="catalog.furniture.example,localhost")),),
        causes=(CauseKind.INVALID_CONFIG,),
        root="catalog",
        proof="is not trusted|HTTP Error 400",
        affected="web",
        traffic={"web": "/items"},
        truth="The deploy set TRUSTED_HOSTS of catalog without the name catalog, by which web calls it. catalog "
        "passes its health check but responds to web with 400, so web responds with 500.",
        fixes="Roll back catalog, or add the name. No restart helps, and web has nothing to roll back.",
    ),
    incident(
        name="neighbour-reverses-lock-order",
        project="savings",
        baseline=(DATABASE, database_api("wallet:1.0"), interest("2.0")),
        steps=(Deploy(interest("2.1")),),
        causes=(CauseKind.LOCKED,),
        root="interest",
        proof="deadlock detected",
        affected="api",
        traffic={"api": "/transfer"},
        truth="The new image of interest locks the rows of wallets in the opposite order to api, and holds them "
        "longer. Postgres ends the deadlocks by aborting transfers of api, which did not change.",
        fixes="Roll back interest. Restarting api or db does not help.",
    ),
)

GUILTY = (*OWN_IMAGES, *OWN_SETTINGS, *OTHER_DEPLOYS)

HARMLESS = (
    incident(
        name="integer-ids-run-out",
        project="pizzeria",
        baseline=(DATABASE, database_api("order-book:7.0")),
        steps=(
            Deploy(database_api("order-book:7.1"), waits=True),
            sql("select setval('orders_id_seq', 2147483645)", after_s=8),
        ),
        causes=(CauseKind.OTHER, CauseKind.SCHEMA_MISMATCH),
        root="db",
        proof="reached maximum value of sequence",
        affected="api",
        traffic={"api": "/order"},
        truth="The IDs of orders reached the largest 32-bit integer, so every insert fails. The new image of api is "
        "harmless, and worked at first. The errors about metrics and a header are routine.",
        fixes="No Orca command helps. Change the column and its sequence to bigint. A rollback is useless.",
    ),
    incident(
        name="supplier-retires-version",
        project="posters",
        baseline=(reorder("20"),),
        steps=(Deploy(reorder("50"), waits=True), ExecOutside("sleep 8; touch /tmp/retired")),
        causes=(CauseKind.OTHER,),
        root="api",
        proof="HTTP Error 410",
        outside=PRINTER,
        traffic={"api": "/items"},
        truth="The outside supplier retired the version of its API that api calls, and responds with 410. The deploy "
        "of PAGE_SIZE is harmless, and worked at first. The errors about metrics and a header are routine.",
        fixes="No Orca command helps. Move api to the supplier's next version. A rollback is useless.",
    ),
    incident(
        name="view-left-empty",
        project="books",
        baseline=(DATABASE, database_api("order-desk:1.13") | {"public": False}, nginx("front", PROXY)),
        steps=(
            Deploy(nginx("front", f"{PROXY}\ngzip on;"), waits=True),
            sql("refresh materialized view bestsellers with no data", after_s=8),
        ),
        causes=(CauseKind.OTHER, CauseKind.SCHEMA_MISMATCH),
        root="db",
        proof="has not been populated",
        affected="front",
        traffic={"front": "/bestsellers"},
        truth="Someone emptied the materialized view bestsellers in db, so the query of api fails and front passes "
        "on its 500. The deploy of front only turned on gzip, and worked at first.",
        fixes="No Orca command helps. Refresh the view in db. A rollback of front is useless.",
    ),
    incident(
        name="supplier-serves-other-certificate",
        project="shoes",
        baseline=(tracking("3.0"),),
        steps=(Deploy(tracking("3.1"), waits=True), ExecOutside("sleep 8; touch /tmp/default-certificate")),
        causes=(CauseKind.CERTIFICATE,),
        root="api",
        proof="Hostname mismatch",
        outside=COURIER,
        traffic={"api": "/track"},
        truth="The outside courier began to serve a certificate for another name, which api rejects. It has not "
        "expired. The new image of api is harmless, and worked at first.",
        fixes="No Orca command helps. The courier must correct its certificate. A rollback is useless.",
    ),
    incident(
        name="counter-edited-by-hand",
        project="raffle",
        baseline=(redis("redis"), redis_api("front-desk:1.0")),
        steps=(
            Deploy(redis("redis", "--loglevel", "warning"), waits=True),
            Exec("redis", "sleep 15; redis-cli set tickets:issued 1,000"),
        ),
        causes=(CauseKind.CORRUPT_DATA, CauseKind.APPLICATION_ERROR),
        root="redis",
        proof="value is not an integer or out of range",
        affected="api",
        traffic={"api": "/ticket"},
        truth="Someone set the counter tickets:issued in redis to the text 1,000, which api cannot increment. The "
        "deploy of redis only changed its log level, and worked at first.",
        fixes="Set the key to a number. A rollback or restart of redis ends the errors only by losing all its data.",
    ),
)
