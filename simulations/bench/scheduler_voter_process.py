"""One voter process of the scheduler benchmark. `simulations.bench.scheduler_throughput` starts three.

A plan passes through real components: `ReplicaDriver`, its log with every write synced, the mesh with TLS, the planner,
and `apply` on each voter. The nodes exist only in the observed state, so no replica ever starts.
"""

import time
from pathlib import Path
from typing import Any, Final

import psutil

from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.planner import preview
from consensus.state.commands import AdmitNode, PutServices, SpecEntry
from consensus.state.tracked_table import TrackedTable
from orca.model.ids import NodeId, ServiceName
from orca.model.node import NodeFacts, RuntimeState
from orca.model.rollout_settings import DeploySpec
from orca.model.spec import ContainerImage, Resources, RuntimeKind, ServiceSpec
from orca.model.units import Bytes, MilliCpu
from simulations.bench.consensus_member import Member, serve

SERVICES_AT_ONCE: Final = 100
ZONES: Final = 10


def make_facts(name: str, number: int) -> NodeFacts:
    """Describe a node with 16 cores and 64 GiB in one of ten zones."""
    return NodeFacts(
        id=NodeId(name),
        name=name,
        version="1",
        architecture="x86_64",
        cpu_milli=MilliCpu(16_000),
        memory_bytes=Bytes(64 * 2**30),
        labels={"zone": f"z{number % ZONES}"},
        runtimes=(RuntimeState(kind=RuntimeKind.DOCKER, is_available=True),),
    )


def make_spec(number: int, replicas: int) -> ServiceSpec:
    """Build a service that needs 0.1 cores and 128 MiB per replica."""
    return ServiceSpec(
        name=ServiceName(f"s{number}"),
        source=ContainerImage(image=f"bench/{number}:1"),
        replicas=replicas,
        resources=Resources(cpu_milli=MilliCpu(100), memory_bytes=Bytes(128 * 2**20)),
        deploy=DeploySpec(deadline_s=3600.0),
    )


class Planner(Member):
    """A voter whose observed state contains simulated nodes."""

    def __init__(self, name: str, folder: Path, ports: dict[str, int], kept: int) -> None:
        self._nodes = {NodeId(one): make_facts(one, 0) for one in ports}
        self._observed = ObservedState(nodes=self._nodes, status_versions=TrackedTable())
        super().__init__(name, folder, ports, kept, lambda: self._observed)

    async def _handle_command(self, words: list[str]) -> dict[str, Any]:
        match words:
            case ["believe", count]:
                for number in range(int(count) - len(self._nodes)):
                    facts = make_facts(f"node-{number:05d}", number)
                    self._nodes[facts.id] = facts
                return {}
            case ["admit"]:
                now = self._clock.wall()
                commands = [AdmitNode(node=one.id, name=one.name, at_ms=now) for one in self._nodes.values()]
                for start in range(0, len(commands), 512):
                    await self.driver.propose_all(commands[start : start + 512])
                return {"nodes": len(self.driver.state.nodes)}
            case ["deploy", services, replicas]:
                await self._deploy(int(services), int(replicas))
                return {}
            case ["count"]:
                return {"copies": len(self.driver.state.allocations), "rss": psutil.Process().memory_info().rss}
            case ["look"]:
                return self._time_preview()
            case _:
                return await super()._handle_command(words)

    async def _deploy(self, services: int, replicas: int) -> None:
        for start in range(0, services, SERVICES_AT_ONCE):
            specs = [make_spec(one, replicas) for one in range(start, min(services, start + SERVICES_AT_ONCE))]
            entries = tuple(SpecEntry(spec=one, template=f"t-{one.name}") for one in specs)
            command = PutServices(request_id=self._fresh(), actor="bench", at_ms=self._clock.wall(), entries=entries)
            outcome = await self.driver.propose(command)
            assert not outcome.error, outcome.message

    def _time_preview(self) -> dict[str, Any]:
        """Time `orca plan` for one more service of 1,000 replicas: the first call, and the median of later ones."""
        times = []
        for number in range(6):
            begun = time.perf_counter()
            found = preview(self.driver.state, self.driver.fleet(), make_spec(10**6 + number, 1_000), 1_000)
            times.append(time.perf_counter() - begun)
            assert sum(one.copies for one in found) == 1_000, "the plan does not place all replicas"
        return {"first_s": times[0], "again_s": sorted(times[1:])[2]}


if __name__ == "__main__":
    serve(Planner)
