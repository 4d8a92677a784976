import pytest

from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker


@pytest.fixture(scope="package")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True) as running:
        yield running
