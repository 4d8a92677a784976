"""Limits that an engine cannot enforce."""

import pytest

from node.agent.host_check.engine import limit_findings
from node.core.host.engine_limits import limit_warnings, missing_capabilities
from orca.model.nodes.facts import NodeFacts, RuntimeState
from orca.model.spec.container_options import ContainerOptions
from orca.model.spec.service import ContainerImage, Resources, RuntimeKind, ServiceSpec

LIMITED = ServiceSpec(
    project="shop",
    name="web",
    source=ContainerImage(image="web:1", options=ContainerOptions(memswap_limit=2**26, cpu_shares=512, cpuset="0")),
    resources=Resources(memory_bytes=2**25, cpu_milli=500, pids_max=10),
)
UNLIMITED = ServiceSpec(project="shop", name="cache", source=ContainerImage(image="cache:1"))


def node(name, system):
    docker = RuntimeState(kind=RuntimeKind.DOCKER, is_available=True, missing_capabilities=missing_capabilities(system))
    return NodeFacts(id=name, name=name, version="", architecture="", cpu_milli=1, memory_bytes=1, runtimes=(docker,))


@pytest.mark.parametrize(
    ("capability", "setting"),
    [
        ("MemoryLimit", "memory"),
        ("SwapLimit", "memswap_limit"),
        ("CpuCfsQuota", "cpu"),
        ("CPUShares", "cpu_shares"),
        ("CPUSet", "cpuset"),
        ("PidsLimit", "pids"),
    ],
)
def test_deploy_and_doctor_name_the_setting_that_a_node_cannot_enforce(capability, setting):
    nodes = [node("pi", {capability: False}), node("big", {capability: True}), node("unknown", {})]

    (warning,) = limit_warnings([LIMITED, UNLIMITED], nodes)
    (finding,) = limit_findings("pi", {capability: False})

    assert f"the `{setting}` limit of shop/web is not enforced on pi," in warning
    assert f"`{setting}`" in finding.message
