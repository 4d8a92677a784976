"""Consecutive Postgres updates under writes, on named, anonymous, image-declared and bind-mounted storage."""

import os

import pytest

from tests.acceptance.databases import (
    check_databases,
    deploy_apps,
    deploy_databases,
    replaced_stop_first,
    running_writers,
)

pytestmark = [pytest.mark.docker, pytest.mark.slow]
UPDATES = int(os.environ.get("ORCA_DATABASE_UPDATES", "3"))


@pytest.fixture(scope="module")
def writers(cluster):
    with running_writers(cluster) as running:
        yield running


def test_the_first_deploy_creates_the_bind_directory_on_the_deploying_host_only(cluster, writers):
    host = cluster.hosts[1]
    deploy_databases(host, update=0)
    deploy_apps(host)
    assert check_databases(writers, update=0)["bind"].host is host
    assert host.path("pg/PG_VERSION").exists()
    assert not any(other.path("pg").exists() for other in cluster.others(host))


@pytest.mark.parametrize("update", range(1, UPDATES + 1))
def test_an_update_from_any_host_loses_no_acknowledged_row(cluster, writers, update):
    with replaced_stop_first(cluster):
        deploy_databases(cluster.hosts[update % 3], update)
        check_databases(writers, update)
