"""Containers are found and killed without their engine."""

import os
import secrets

import pytest

from node.runtime.docker.container.leftover_processes import (
    LiveContainer,
    find_live_containers,
    kill_leftover_processes,
)
from tests.support.images import docker, ensure_image, why_no_docker

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers"),
]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may kill a container's processes")
async def test_container_is_found_by_its_environment_or_its_id_and_killed():
    node = secrets.token_hex(4)
    variables = (f"-eORCA_NODE={node}", "-eORCA_ALLOCATION=a1", "-eORCA_SERVICE=shop/worker")
    container = docker("run", "-d", "--network=none", *variables, ensure_image(), "sleep", "600").strip()
    try:
        expected = LiveContainer(container, "a1", "shop/worker")
        assert find_live_containers(node, {}) == [expected]
        assert find_live_containers("another node", {}) == []
        assert find_live_containers("any node", {container: expected}) == [expected]

        assert await kill_leftover_processes(container)
        assert find_live_containers(node, {container: expected}) == []
    finally:
        docker("rm", "--force", container)
