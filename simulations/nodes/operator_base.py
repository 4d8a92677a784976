"""Base class of simulated operators: submit commands, and retry each until it gets a response."""

import hashlib
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from consensus.state.cluster import Outcome
from consensus.state.commands import Command, SpecEntry, UndrainNode
from orca.errors import OrcaError
from orca.model.ids import NodeId, RequestId, ServiceId
from orca.model.spec.service import ServiceSpec, template_of
from simulations.nodes.cluster import Cluster
from simulations.nodes.node import Host
from simulations.world import World

TIMEOUT_S: Final = 8.0
RETRY_S: Final = 0.5


class SubmittedCommand(msgspec.Struct, kw_only=True):
    """A command and its `outcome`, which is None until there is a response."""

    command: Command
    outcome: Outcome | None = None

    @property
    def is_done(self) -> bool:
        """Whether it was acknowledged as successful."""
        return self.outcome is not None and not self.outcome.error


def entry_of(spec: ServiceSpec) -> SpecEntry:
    """Return a spec with the hash of its template."""
    return SpecEntry(spec=spec, template=hashlib.sha256(template_of(spec)).hexdigest()[:16])


class OperatorBase:
    """`done` counts the successful commands for each of `knobs`."""

    def __init__(self, world: World, cluster: Cluster, knobs: Sequence[str]) -> None:
        self.commands: list[SubmittedCommand] = []
        self.done = dict.fromkeys(knobs, 0)
        self._world = world
        self._cluster = cluster
        self._rng = world.random_stream("operator")
        self._busy: dict[ServiceId, None] = {}
        self._is_over = False

    @property
    def is_idle(self) -> bool:
        """Whether every command has a response."""
        return all(one.outcome is not None for one in self.commands)

    def stop(self) -> None:
        """Stop making new changes."""
        self._is_over = True

    def _repeat(self, mean_s: float, action: Callable[[], None]) -> None:
        def again() -> None:
            if not self._is_over:
                action()
                self._world.after(self._rng.pause_s(mean_s), again)

        self._world.after(self._rng.pause_s(mean_s), again)

    def undrain(self, node: NodeId) -> None:
        """Make `node` schedulable again."""
        self._submit(UndrainNode(node=node, **self._stamp()), [], "drain")

    def _stamp(self) -> dict[str, Any]:
        at_ms = next(iter(self._cluster.hosts.values())).wall()
        return {"request_id": RequestId(f"r{len(self.commands)}"), "actor": "operator", "at_ms": at_ms}

    def _submit(self, command: Command, services: list[ServiceId], knob: str) -> None:
        asked = SubmittedCommand(command=command)
        self.commands.append(asked)
        self._busy.update(dict.fromkeys(services))
        self._world.note(f"the operator asks for {type(command).__name__} of {' '.join(services) or 'a node'}")
        self._try(asked, services, knob)

    def _try(self, asked: SubmittedCommand, services: list[ServiceId], knob: str) -> None:
        """Send the command to a random node, which forwards it to its leader. Retry on failure."""
        up = [one for one in self._cluster.hosts.values() if one.replica.is_up]
        if not up:
            self._world.after(RETRY_S, lambda: self._try(asked, services, knob))
            return
        first = self._rng.pick(up)
        leader = self._cluster.hosts.get(first.replica.leader or first.node, first)
        is_told = False

        def end(result: Outcome | OrcaError | None) -> None:
            nonlocal is_told
            if is_told:
                return
            is_told = True
            if isinstance(result, Outcome):
                self._settle(asked, services, knob, result)
            else:
                self._world.after(RETRY_S, lambda: self._try(asked, services, knob))

        self._world.after(TIMEOUT_S, lambda: end(None))
        self._world.after(self._rng.pause_s(0.005), lambda: self._reach(first, leader, asked.command, end))

    def _reach(
        self, first: Host, leader: Host, command: Command, end: Callable[[Outcome | OrcaError | None], None]
    ) -> None:
        """Forward the command and its response over the mesh, unless the link is cut."""
        network = self._cluster.network

        def is_reached() -> bool:
            ways = ((first.node, leader.node), (leader.node, first.node))
            return first is leader or not any(network.is_cut(*way) for way in ways)

        if is_reached() and leader.replica.is_up:
            leader.replica.propose(command, lambda result: end(result) if is_reached() and first.is_up else None)

    def _settle(self, asked: SubmittedCommand, services: list[ServiceId], knob: str, outcome: Outcome) -> None:
        asked.outcome = outcome
        for service in services:
            self._busy.pop(service, None)
        if not self._is_over:
            self.done[knob] += not outcome.error
        self._world.note(f"{asked.command.request_id} is answered: {outcome.error or 'done'}")  # type: ignore[union-attr]
