"""Nodes that share a Docker engine end up with one network of each name."""

import contextlib
from collections.abc import Iterator

import msgspec
import pytest
import trio
from docker import from_env
from docker.errors import APIError

from node.runtime.docker import DockerRuntime
from node.runtime.docker.ownership import owner_labels
from node.runtime.interface import InstanceState
from orca.model.ids import NodeId
from tests.process.node.runtime.docker_subject import DockerSubject, RealClock, docker_subject
from tests.support.contracts.runtime import launch, running
from tests.support.images import docker, ensure_image

pytestmark = [pytest.mark.docker, pytest.mark.long]


@pytest.fixture
def subject() -> Iterator[DockerSubject]:
    ensure_image()
    with docker_subject() as made:
        yield made


def networks(subject: DockerSubject) -> list[str]:
    return docker("network", "ls", "-q", "--filter", f"label=orca.cluster={subject.cluster}").split()


def add_network(subject: DockerSubject) -> None:
    """Create the project's network even if it exists. Docker 25 and later reject the duplicate."""
    labels = owner_labels(subject.cluster, subject.project)
    with contextlib.closing(from_env()) as client, contextlib.suppress(APIError):
        client.api.create_network(f"orca-{subject.project}-default", check_duplicate=False, labels=labels)


async def test_nodes_that_start_the_first_replicas_at_once_share_one_network(subject: DockerSubject) -> None:
    async with contextlib.AsyncExitStack() as stack:
        runtimes = {node: DockerRuntime(subject.cluster, node, RealClock()) for node in map(NodeId, ("n-a", "n-b"))}
        for runtime in runtimes.values():
            await stack.enter_async_context(running(runtime))
        async with trio.open_nursery() as nursery:
            for node, runtime in runtimes.items():
                nursery.start_soon(launch, runtime, msgspec.structs.replace(subject.serving(), node=node))
    (network,) = networks(subject)
    assert docker("network", "inspect", "-f", "{{len .Containers}}", network).strip() == "2"


async def test_duplicates_from_before_are_removed(subject: DockerSubject) -> None:
    add_network(subject)
    add_network(subject)
    runtime = subject.make()
    async with running(runtime):
        await launch(runtime, subject.serving())
    assert len(networks(subject)) == 1


async def test_container_stuck_on_an_ambiguous_name_joins_the_network_in_use(subject: DockerSubject) -> None:
    runtime, stuck = subject.make(), subject.workload(aliases=("front",))
    async with running(runtime):
        await launch(runtime, subject.serving())
        in_use = networks(subject)
        add_network(subject)
        await launch(runtime, stuck)
        assert (await runtime.status(stuck.allocation)).state is InstanceState.RUNNING
    assert networks(subject) == in_use
    container = docker("ps", "-q", "--filter", f"label=orca.allocation={stuck.allocation}").strip()
    assert "front" in docker("inspect", "-f", "{{json .NetworkSettings.Networks}}", container)


async def test_projects_whose_networks_have_the_same_docker_name_stay_apart(subject: DockerSubject) -> None:
    replace = msgspec.structs.replace
    victim, intruder, later = (subject.serving() for _ in range(3))
    victim = replace(victim, spec=replace(victim.spec, project=f"{subject.project}-eu"))
    intruder = replace(intruder, spec=replace(intruder.spec, networks=("eu-default",)))
    for workloads in ((victim, intruder), (replace(later, spec=victim.spec),)):  # a new daemon has no cache
        runtime = DockerRuntime(subject.cluster, victim.node, RealClock())
        async with running(runtime):
            for workload in workloads:
                await launch(runtime, workload)
    sizes = [docker("network", "inspect", "-f", "{{len .Containers}}", one).strip() for one in networks(subject)]
    assert sorted(sizes) == ["1", "2"]
