"""Random deploys and outages: the scheduler comes to rest, with groups together and replicas apart."""

import random

import pytest
from msgspec.structs import replace

from orca.model.spec.service import DependencyCondition, DependencySpec, PortSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.example_counts import examples
from tests.support.lengths import first_short
from tests.unit.consensus.scheduler.rollouts import NEVER
from tests.unit.consensus.scheduler.three_nodes import GROUPS, ThreeNodes

NODES = ["n-a", "n-b", "n-c"]
FIELDS = {"networks": (), "depends_on": (DependencySpec(service="migrate", condition=DependencyCondition.COMPLETED),)}


def release(number, group):
    return (
        make_spec("migrate", f"migrate:{number}", restart=NEVER, networks=()),
        make_spec("web", f"site:{number}", replicas=3, **FIELDS),
        make_spec("edge", f"edge:{number}", ports=(PortSpec(port=80, host_port=8080),), **FIELDS),
        *(replace(one, env={"RELEASE": str(number)}) for one in group),
    )


@pytest.mark.parametrize("seed", first_short(range(examples(30))))
def test_placement_is_right_again_after_every_outage(seed):
    rng = random.Random(seed)
    group = rng.choice(list(GROUPS.values()))
    cluster = ThreeNodes.running()
    cluster.deploy(*release(0, group), node="n-c")
    for number in range(1, 5):
        cluster.bad_images.add(f"{rng.choice(['migrate', 'site', 'nothing'])}:{number}")
        if rng.random() < 0.7:
            cluster.deploy(*release(number, group), node=rng.choice(NODES))
        fail, recover = rng.choice([(cluster.power_off, cluster.power_on), (cluster.stop_docker, cluster.start_docker)])
        node = rng.choice(NODES)
        for step in (fail, recover):
            step(node)
            cluster.settle()
            assert sum(not cluster.is_bad(one) for one in cluster.live()) == 3
            assert len(cluster.live("edge")) == 1
        assert cluster.hosts(*"abc") == cluster.hosts("a") * 3
        assert cluster.hosts("edge") == ["n-c"]
    cluster.deploy(*release(9, group))
    assert cluster.hosts() == NODES
