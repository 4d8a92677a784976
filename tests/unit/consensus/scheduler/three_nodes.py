"""Three in-memory nodes on the latest schema, whose hosts and engines fail."""

from msgspec.structs import replace

from orca.model.nodes.facts import RuntimeState
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.connectivity import following, with_network
from orca.model.spec.network_options import NetworkAttachment
from orca.model.spec.service import MountSpec, RuntimeKind
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.unit.node.app_data.volumes.cluster import Cluster, bind


def volumes(*names):
    return tuple(MountSpec(target=f"/{name}", source=name) for name in names)


GROUPS = {
    "volumes": (
        make_spec("a", mounts=volumes("one")),
        make_spec("b", mounts=volumes("one", "two")),
        make_spec("c", mounts=volumes("two")),
    ),
    "socket": (
        make_spec("a", mounts=(bind("/run/app", "/s", read_only=True),)),
        make_spec("b", mounts=(bind("/var/run/app", "/s"),)),
        make_spec("c", mounts=(bind("/run/app/inner", "/s"),)),
    ),
    "namespace": (
        make_spec("a"),
        *(following(with_network(make_spec(name, networks=()), mode="service:a")) for name in "bc"),
    ),
    "address": (
        make_spec("a"),
        with_network(make_spec("b"), attachments={"default": NetworkAttachment(ipv4_address="172.28.0.5")}),
        make_spec("c"),
    ),
}


class ThreeNodes(Cluster):
    def __post_init__(self):
        super().__post_init__()
        self.stable_since.update({node.id: 0 for node in self.nodes})

    def deploy(self, *specs, **fields):
        outcome = self.put(*specs, **fields)
        assert not outcome.error, outcome.message
        self.settle()

    def change_facts(self, node, **changes):
        self.nodes = tuple(replace(one, **changes) if one.id == node else one for one in self.nodes)

    def power_off(self, node):
        self.lose(node.removeprefix("n-"))
        self.statuses = {name: one for name, one in self.statuses.items() if one.node != node}

    def power_on(self, node):
        del self.departed[node]
        self.nodes += (make_node(node.removeprefix("n-")),)
        self.stable_since[node] = self.at_ms

    def stop_docker(self, node):
        self.runtime_outages[node, RuntimeKind.DOCKER] = self.at_ms
        self._set_docker(node, is_available=False)

    def start_docker(self, node):
        del self.runtime_outages[node, RuntimeKind.DOCKER]
        self._set_docker(node, is_available=True)

    def _set_docker(self, node, *, is_available):
        self.change_facts(node, runtimes=(RuntimeState(kind=RuntimeKind.DOCKER, is_available=is_available),))
        self.stable_since[node] = self.at_ms
        for name, one in self.statuses.items():
            if one.node == node:
                self.statuses[name] = replace(one, is_unknown=not is_available)

    def is_working(self, node):
        return node not in self.departed and (node, RuntimeKind.DOCKER) not in self.runtime_outages

    def report(self, one, phase, **fields):
        if self.is_working(self.state.allocations[one].node):
            super().report(one, phase, **fields)

    def run_for(self, seconds):
        for _ in range(seconds):
            self.think_all()
            while self.obey():
                self.think_all()
            self.at_ms += 1000

    def live(self, name="web"):
        """Return the replicas that should run on working nodes."""
        wanted = (one for one in self.copies(f"default/{name}") if one.desired is DesiredStatus.RUNNING)
        return [one for one in wanted if self.is_working(one.node)]

    def hosts(self, *names):
        return sorted(one.node for name in names or ("web",) for one in self.live(name))

    def images(self, name="web"):
        return sorted(self.state.spec_of(one).source.image for one in self.live(name))
