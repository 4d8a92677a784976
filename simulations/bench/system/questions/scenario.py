"""The scenario that all questions are about: six services on one node, and a database that crashes.

| Service | State |
|---|---|
| `front` | nginx with two replicas; healthy |
| `web` | Healthy, and just updated from `catalog:2.0` to `catalog:2.0.1`; limited to 128 MiB |
| `cache` | Redis; healthy, and uses the most memory |
| `mailer` | Healthy; uses `cache` |
| `db` | Postgres; crashes since a deploy gave `shared_buffers` an invalid value |
| `api` | Ready, but responds with 500 because it cannot reach `db` |
"""

import contextlib
import dataclasses

from simulations.bench.system.incidents import shop
from simulations.bench.system.incidents.definition import Deploy, Exec
from simulations.bench.system.incidents.project import Project
from simulations.bench.system.incidents.runner import wait_for_diagnosis
from simulations.bench.system.incidents.services import nginx, redis, service
from simulations.bench.system.incidents.shop import DB, STATIC, catalog, orders

PROJECT = "shop"
NODE = "harbor1"
IMAGES = (*shop.IMAGES, dataclasses.replace(shop.IMAGES[0], tag="catalog:2.0.1"))
LIMITS = {"memory": "128Mi"}
SERVICES = (
    DB,
    redis("cache"),
    orders(),
    catalog(resources=LIMITS),
    nginx("front", STATIC, replicas=2),
    service("mailer", "mailer:0.9", env={"REDIS_URL": "redis://cache:6379"}),
    catalog("2.0.1", resources=LIMITS),
)
TRAFFIC = {"api": "/orders", "web": "/products", "front": "/"}


@contextlib.contextmanager
def running_scenario(node):
    project = Project(node, PROJECT)
    for table in SERVICES:
        project.deploy_and_wait(table)
    project.perform(Exec("cache", "redis-cli setrange pages 200000000 x"))
    project.check_traffic(TRAFFIC)
    project.perform(Deploy({**DB, "command": ["postgres", "-c", "shared_buffers=256mb"]}))
    with project.traffic(TRAFFIC):
        wait_for_diagnosis(project, has_traffic=True)
        assert project.alerts(), "the scenario raised no alert"
        yield
