"""A project with one Postgres on each kind of storage, each written to through its own guestbook app."""

import contextlib
import shutil

import yaml

from tests.support.hosts.image_layers import EXAMPLE
from tests.support.hosts.registry import PGDATA
from tests.support.hosts.writer import Writer

MOUNTS = {
    "named": [f"db-data:{PGDATA}"],
    "anonymous": [PGDATA],
    "declared": [],  # only the image's VOLUME
    "bind": [f"./pg:{PGDATA}"],
}
DATABASES = [f"storage/{kind}" for kind in MOUNTS]


def deploy(host, services, **top_level):
    """Send the project to the node on `host`, from its terminal."""
    terminal = host.terminal
    terminal.path("compose.yaml").write_text(yaml.safe_dump({"name": "storage", "services": services, **top_level}))
    return terminal.orca("deploy", "compose.yaml").good()


def example_database():
    """Return the example's Postgres service without its secret and its backup."""
    service = yaml.safe_load((EXAMPLE / "compose.yaml").read_text())["services"]["db"]
    return {key: value for key, value in service.items() if key not in {"secrets", "x-orca"}}


def deploy_databases(host, update):
    """Deploy the example's database on each kind of storage, with `UPDATE=update` in its environment."""
    database = example_database()
    services = {
        kind: {**database, "volumes": mounts, "environment": {"UPDATE": str(update), "POSTGRES_PASSWORD": "secret"}}
        for kind, mounts in MOUNTS.items()
    }
    deploy(host, services, volumes={"db-data": {}})


def deploy_apps(host, kinds=MOUNTS):
    """Run the apps on `host`. Their open connections would keep writing to a Postgres that is being replaced."""
    shutil.copytree(EXAMPLE / "app", host.terminal.path("app"))
    apps = {
        f"app-{kind}": {
            "build": "./app",
            "restart": "always",
            "deploy": {"placement": {"constraints": [f"node.hostname == {host.name}"]}},
            "expose": ["8000"],
            "environment": {"DATABASE_URL": f"postgresql://postgres:secret@{kind}/postgres?tcp_user_timeout=5000"},
            "labels": {"orca.domain": f"{kind}.localhost", "orca.health": "/version"},
        }
        for kind in kinds
    }
    deploy(host, apps)


@contextlib.contextmanager
def running_writers(cluster, host):
    """Write to every database through the ingress of `host`. Yield the writers by kind of storage."""
    with contextlib.ExitStack() as stack:
        yield {
            kind: stack.enter_context(Writer(cluster, f"{kind}.localhost", f"storage/{kind}", [host]))
            for kind in MOUNTS
        }


def check_databases(writers, update):
    """Assert that every database runs `update` and has every acknowledged row. Return the replicas by kind."""
    replicas = {kind: writer.check() for kind, writer in writers.items()}
    running = {kind: replica.env["UPDATE"] for kind, replica in replicas.items()}
    assert set(running.values()) == {str(update)}, f"expected update {update}, found {running}"
    return replicas


@contextlib.contextmanager
def replaced_stop_first(cluster):
    """Assert that the block replaces every database on its own host, and only after a clean shutdown."""
    before = {service: cluster.ready_replicas(service)[0] for service in DATABASES}
    yield
    for service, old in before.items():
        (new,) = cluster.ready_replicas(service)
        assert new.container["Id"] != old.container["Id"], f"{service} was not replaced"
        assert new.host is old.host, f"{service} moved from {old.host.name} to {new.host.name}"
        # Postgres logs "was interrupted" instead if its predecessor is still running or was killed.
        log = new.host.run("docker", "logs", new.container["Id"]).good().err
        assert "database system was shut down at" in log, f"{service}:\n{log}"
