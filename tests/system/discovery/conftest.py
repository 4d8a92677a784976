import pytest

from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker
from tests.system.echo_service import Client, echo, start


@pytest.fixture(scope="package")
def cluster():
    with running_cluster([current_docker()] * 2) as running:
        running.hosts[0].deploy(echo("client"))
        yield running


@pytest.fixture
def hosts(cluster):
    return cluster.hosts


@pytest.fixture
def host(hosts):
    """The first host, with a running daemon."""
    if hosts[0].has_ended:
        start(hosts[0])
    return hosts[0]


@pytest.fixture
def client(host):
    return Client(host, "client")


@pytest.fixture(autouse=True)
def _remove_services(cluster):
    """Remove what a test has deployed, so that its health checks do not slow the later ones."""
    first = cluster.hosts[0]

    def services():
        if first.has_ended:
            start(first)
        return {f"{one['project']}/{one['name']}" for one in first.ask("/v1/services")["services"]}

    before = services()
    yield
    if added := services() - before:
        first.orca("rm", "--yes", "--detach", *added).good()
