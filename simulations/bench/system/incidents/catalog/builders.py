"""The services and defaults that the incidents share."""

from functools import partial

from simulations.bench.system.incidents.catalog import apps
from simulations.bench.system.incidents.definition import Exec, Incident, Outside
from simulations.bench.system.incidents.services import DATABASE_URL, postgres, psql, web_app

DATABASE = postgres(apps.SCHEMA)
USES_DATABASE = {"DATABASE_URL": DATABASE_URL}
EVERY_MINUTE = "* * * * *"

# A service has served requests before it fails, and its rollouts have the default deadline.
incident = partial(Incident, healthy_s=30.0, deadline="")
# A scheduled job has succeeded once before it fails.
job_incident = partial(incident, healthy_s=65.0)


def database_api(image):
    return web_app("api", image, env=USES_DATABASE)


def redis_api(image, url="redis://redis:6379/0"):
    return web_app("api", image, env={"REDIS_URL": url})


def sql(statements, after_s=0):
    return Exec("db", f"sleep {after_s}; {psql(statements)}")


def supplier(host, port):
    return Outside(host, port, "supplier-api:1.0", 8000)


def calling(server, scheme="http", **env):
    """Return the keys of a service that calls an outside server."""
    return {"env": {"SUPPLIER_URL": f"{scheme}://{server.address}", **env}, "extra_hosts": [server.hosts_entry]}
