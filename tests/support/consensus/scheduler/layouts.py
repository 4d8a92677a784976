"""Clusters whose nodes share hosts and whose projects share networks, and what `status` and `doctor` say of them."""

from msgspec.structs import replace

from consensus.raft.config import RaftConfig
from consensus.state.commands import AdmitNode
from consensus.verdict.views import views_with_protection
from gossip.swim.config import ORCA
from node.services.node_loss.report import predict_losses
from node.services.node_loss.scenario import ClusterFacts
from orca.model.nodes.facts import NodeAddresses
from orca.model.spec.connectivity import network_of, with_network
from orca.model.spec.network_options import NetworkDefinition
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.consensus.scheduler.fake_world import make_node


def cluster(hosts="a b c", voters="abc", witness=""):
    """Each word of `hosts` is a host, and each of its letters a node."""
    world = FailoverWorld.empty([make_node(name) for name in hosts.replace(" ", "")])
    for number, names in enumerate(hosts.split()):
        for offset, name in enumerate(names):
            move_to_host(world, name, f"192.0.2.{number + 1}:{6881 + offset}")
    if witness:
        assert not world.set_witness(witness)
    world.voters = tuple(f"n-{name}" for name in voters)
    world.nodes = tuple(replace(node, voters=world.voters) for node in world.nodes)
    return world


def move_to_host(world, name, address):
    addresses = NodeAddresses(mesh=address)
    assert not world.apply(AdmitNode(node=f"n-{name}", name=name, at_ms=world.at_ms, addresses=addresses)).error


def service(path, *networks, **fields):
    """Return `PROJECT/NAME` on the shared `networks`. Unless `fields` say otherwise, it has one copy of a volume."""
    project, _, name = path.partition("/")
    spec = replace(app(name, **{"failover": None} | fields), project=project, networks=("default", *networks))
    shared = {network: NetworkDefinition(name=network) for network in networks}
    return with_network(spec, definitions=network_of(spec).definitions | shared)


def deploy(world, *specs):
    for project in dict.fromkeys(spec.project for spec in specs):
        outcome = world.put(*(spec for spec in specs if spec.project == project))
        assert not outcome.error, outcome.message
        world.run()
    return world


def status(world, project="shop"):
    (view,) = views_with_protection(world.situation(), [project])
    return view.protection


def doctor(world, project="shop"):
    """Return the report for each node, by its name."""
    facts = ClusterFacts(
        state=world.state,
        observed=world.observed,
        now_ms=world.at_ms,
        voters=frozenset(world.voters),
        leader=None,
        swim=ORCA,
        raft=RaftConfig(),
    )
    return {loss.name: loss for loss in predict_losses(facts, sorted(world.state.nodes), [project])}


def staying_down(loss):
    return {impact.subject for impact in loss.impacts if impact.stays_down and impact.topic.value == "service"}
