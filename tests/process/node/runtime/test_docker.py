"""The Docker runtime on a real engine: the contract first, then what only containers have."""

from collections.abc import Iterator

import pytest

from tests.process.node.runtime.docker_subject import DockerSubject, docker_subject
from tests.support.contracts.runtime import RuntimeContract
from tests.support.images import ensure_image, why_no_docker

pytestmark = [
    pytest.mark.docker,
    pytest.mark.skipif(bool(why_no_docker()), reason=why_no_docker() or "an engine answers"),
    pytest.mark.long,
]


@pytest.fixture
def subject() -> Iterator[DockerSubject]:
    ensure_image()
    with docker_subject() as made:
        yield made


class TestDockerRuntime(RuntimeContract):
    pass
