"""A host runs more projects than Docker's default address pools have subnets for."""

import os

import msgspec
import pytest

from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ProjectName, ServiceName
from orca.model.spec.service import ContainerImage, PullPolicy, ServiceSpec
from simulations.bench.docker_sandbox import UnixConnection
from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker
from tests.support.images import WEB_IMAGE
from tests.support.waiting import until
from tests.system.echo_service import PORT, Client

PROJECTS = int(os.environ.get("ORCA_PROJECTS", "3"))
ONE_SUBNET = ("--default-address-pool", "base=172.30.0.0/15,size=16")
"""The default bridge takes the first of two subnets."""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker(*ONE_SUBNET)]) as running:
        yield running


def deploy(host, project):
    command = ("busybox", "nc", "-ll", "-p", str(PORT), "-e", "echo", project)
    source = ContainerImage(image=WEB_IMAGE, pull=PullPolicy.NEVER, command=command)
    spec = ServiceSpec(name=ServiceName("app"), project=ProjectName(project), source=source)
    connection = UnixConnection(host.data / "api.sock", 60)
    body = msgspec.json.encode(DeployRequest(specs=(spec,)))
    connection.request("POST", "/v1/deploys", body, {"content-type": "application/json"})
    response = connection.getresponse()
    assert response.status < 300, response.read()
    connection.close()


def test_every_project_runs_and_reaches_its_own_service(cluster):
    projects = [f"project{number}" for number in range(PROJECTS)]
    (host,) = cluster.hosts
    for project in projects:
        deploy(host, project)

    def ready():
        return sum(one["is_ready"] for one in host.ask("/v1/allocations")["allocations"])

    until(lambda: ready() == PROJECTS, "all replicas are ready", 60 + 5 * PROJECTS)
    for project in (projects[0], projects[PROJECTS // 2], projects[-1]):
        client = Client(host, "app", project)
        assert client.version(client.resolve("app")) == project
