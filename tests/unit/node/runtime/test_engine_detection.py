"""Podman and rootless engines, from the fields of their `/info`. `tests/system/test_other_engines.py` runs them."""

from typing import Any

import pytest

from node.runtime.docker.engine.detection import read_engine, require_reachable
from orca.errors import RuntimeFailedError
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.spec.service import ExecCheck, ProbeSpec, RouteSpec, TcpCheck
from tests.support.consensus.desired_state import make_spec

ROOTLESS = ContainerEngine(is_rootless=True)


@pytest.mark.parametrize(
    ("system", "name"),
    [
        ({"SecurityOptions": None}, "Docker"),
        ({"SecurityOptions": ["name=seccomp,profile=default", "name=userns"]}, "Docker"),
        ({"SecurityOptions": ["name=seccomp,profile=default", "name=rootless"]}, "rootless Docker"),
        ({"BuildahVersion": "1.28.2", "Rootless": False}, "Podman"),
        ({"BuildahVersion": "1.28.2", "Rootless": True}, "rootless Podman"),
    ],
)
def test_engine_is_recognized(system: dict[str, Any], name: str) -> None:
    engine = read_engine(system)
    assert (engine.name, bool(engine.network_problem)) == (name, name != "Docker")


@pytest.mark.parametrize("fields", [{"routes": (RouteSpec(),)}, {"liveness": ProbeSpec(check=TcpCheck())}])
def test_only_a_replica_that_the_node_must_but_cannot_reach_is_rejected(fields: dict[str, Any]) -> None:
    require_reachable(ROOTLESS, make_spec(readiness=ProbeSpec(check=ExecCheck(command=("true",)))), ["br-absent"])
    require_reachable(ContainerEngine(), make_spec(**fields), ["br-absent"])
    require_reachable(ROOTLESS, make_spec(**fields), ["lo"])
    with pytest.raises(RuntimeFailedError, match="rootless Docker"):
        require_reachable(ROOTLESS, make_spec(**fields), ["br-absent"])
