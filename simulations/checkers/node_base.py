"""Base class for checkers of complete nodes."""

from collections.abc import Sequence

from consensus.scheduler.observed_state import ObservedState
from consensus.state.commands import Command
from node.proxy.routing.route_table import Target
from orca.model.ids import ServiceId
from simulations.checker_base import Checker
from simulations.nodes.cluster import Cluster
from simulations.nodes.container_engine import Container
from simulations.nodes.node import Daemon, Host


class NodeChecker(Checker):
    """A checker of a cluster of nodes. `is_quiet` is set once faults have stopped and the cluster has converged."""

    cluster: Cluster
    is_quiet = False

    def container(self, host: Host, word: str, container: Container) -> None:
        """Handle a container event. `word` is `started`, `stopped` or `died`."""

    def planned(self, host: Host, command: Command, observed: ObservedState) -> None:
        """Handle the leader on `host` proposing a plan based on the observed state."""

    def requested(self, session: Daemon, service: ServiceId, target: Target | None, is_answered: bool) -> None:
        """Handle a request that `session` received and routed to `target`."""


def connect(cluster: Cluster, checkers: Sequence[NodeChecker]) -> None:
    """Subscribe `checkers` to the events of `cluster`."""
    for checker in checkers:
        checker.cluster = cluster
        cluster.listeners.containers.append(checker.container)
        cluster.listeners.plans.append(checker.planned)
