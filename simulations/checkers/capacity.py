"""Check that no node ever runs more than its capacity."""

from simulations.checkers.node_base import NodeChecker
from simulations.nodes.container_engine import Container
from simulations.nodes.node import Host


class Capacity(NodeChecker):
    """Sums the resources of the running containers whenever one starts."""

    name = "capacity"

    def container(self, host: Host, word: str, container: Container) -> None:
        """Check the host's total when a container starts."""
        if word != "started":
            return
        specs = [one.assignment.spec for one in host.engine.containers.values() if one.is_running]
        cpu = sum(spec.resources.cpu_milli or 0 for spec in specs)
        memory = sum(spec.resources.memory_bytes or 0 for spec in specs)
        if cpu > host.facts.cpu_milli or memory > host.facts.memory_bytes:
            self.fail(
                f"{host.node} runs {len(specs)} containers with {cpu} milli-cpu and {memory} bytes; "
                f"it has {host.facts.cpu_milli} and {host.facts.memory_bytes}"
            )
