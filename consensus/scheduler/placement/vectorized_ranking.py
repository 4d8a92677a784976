"""Vectorized node filtering and ranking for large clusters.

The rules match `feasible` and `rank`; a property test compares them. Checks that depend on a node's other allocations
(host ports, `beside`, `apart_from`, per-node limits) are left to `feasible`, which runs before a node is chosen.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt

from consensus.scheduler.placement.architecture import architecture_mismatch
from consensus.scheduler.placement.feasible import FREE_MIN, AllowedNodes, Usage
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from orca.model.placement_constraint import Constraint, Operator, attribute_of, parse_constraint
from orca.model.replication import replicates_itself
from orca.model.spec import PlacementStrategy, RuntimeKind, ServiceSpec

Mask: TypeAlias = npt.NDArray[np.bool_]
Numbers: TypeAlias = npt.NDArray[np.int64]


class Columns:
    """One array per node property, ordered by node ID. Call `touch` when a node's usage changes."""

    def __init__(self, sites: Sequence[NodeSnapshot], usages: Sequence[Usage]) -> None:
        self._sites = sites
        self._usages = usages
        self._cpu = np.array([one.facts.cpu_milli for one in sites], dtype=np.int64)
        self._memory = np.array([one.facts.memory_bytes for one in sites], dtype=np.int64)
        self._cpu_used = np.zeros(len(sites), dtype=np.int64)
        self._memory_used = np.zeros(len(sites), dtype=np.int64)
        self._replicas = np.zeros(len(sites), dtype=np.int64)
        self._observed = np.array([one.facts.memory_used_percent / 100 for one in sites])
        self._machines = np.array([site.facts.architecture for site in sites])
        self._site_of_each_machine = {site.facts.architecture: site for site in sites}
        self._stale = dict.fromkeys(range(len(sites)))
        self._takes: dict[RuntimeKind, Mask] = {}
        self._holds: dict[Constraint, Mask] = {}
        self._coded: dict[str, tuple[Numbers, list[str | None]]] = {}

    def touch(self, number: int) -> None:
        """Mark the usage of node `number` as stale."""
        self._stale[number] = None

    def order(
        self,
        spec: ServiceSpec,
        bounds: AllowedNodes | None,
        replicas: Mapping[int, float],
        holders: Iterable[int],
    ) -> Numbers:
        """Return feasible nodes, best first, given the service's `replicas` per node and the `holders` of its image."""
        self._catch_up()
        able = np.flatnonzero(self._feasible_mask(spec, bounds))
        load = np.maximum(
            self._cpu_used[able] / np.maximum(1, self._cpu[able]),
            self._memory_used[able] / np.maximum(1, self._memory[able]),
        )
        fetches = np.ones(len(self._sites), dtype=np.int8)
        fetches[list(holders)] = 0
        keys: list[npt.NDArray[Any]] = [fetches[able], -self._preference_scores(spec)[able]]
        if spec.placement.strategy is PlacementStrategy.BIN_PACK:
            keys.insert(0, -load)
        else:
            present = np.zeros(len(self._sites))
            present[list(replicas.keys())] = list(replicas.values())
            free = np.maximum(FREE_MIN, 1 - np.maximum(load, self._observed[able])) * np.maximum(1, self._memory[able])
            crowding = (self._replicas[able] + 1) / free
            keys[:1] = [*((crowding, keys[0]) if spec.is_job else (keys[0], crowding)), present[able]]
        ordered: Numbers = able[np.lexsort(keys)]
        return ordered

    def _catch_up(self) -> None:
        for number in self._stale:
            self._cpu_used[number] = self._usages[number].cpu_milli
            self._memory_used[number] = self._usages[number].memory_bytes
            self._replicas[number] = self._usages[number].replicas
        self._stale.clear()

    def _feasible_mask(self, spec: ServiceSpec, bounds: AllowedNodes | None) -> Mask:
        placement, resources = spec.placement, spec.resources
        mask = self._runtime_mask(spec.runtime).copy()
        if replicates_itself(spec):
            mask &= np.array([not one.facts.subnet_problem for one in self._sites], dtype=np.bool_)
        if placement.node is not None:
            named = (Constraint(kind, Operator.IN, (placement.node,)) for kind in ("name", "id"))
            mask &= self._constraint_mask(next(named)) | self._constraint_mask(next(named))
        wanted = [Constraint(f"labels.{key}", Operator.IN, (value,)) for key, value in placement.labels.items()]
        wanted += [parse_constraint(text) for text in placement.constraints]
        if placement.spread is not None:
            wanted.append(Constraint(f"labels.{placement.spread}", Operator.SET))
        for constraint in wanted:
            mask &= self._constraint_mask(constraint)
        for machine, site in self._site_of_each_machine.items():
            if architecture_mismatch(spec, site):
                mask &= self._machines != machine
        if bounds is not None:
            mask &= np.array([one.id in bounds.nodes for one in self._sites], dtype=np.bool_)
        mask &= self._cpu_used + (resources.cpu_milli or 0) <= self._cpu
        mask &= self._memory_used + (resources.memory_bytes or 0) <= self._memory
        return mask

    def _runtime_mask(self, kind: RuntimeKind) -> Mask:
        if kind not in self._takes:
            self._takes[kind] = np.array(
                [
                    one.facts.accepts_work
                    and not one.ineligible_reason
                    and any(runtime.kind is kind and runtime.is_available for runtime in one.facts.runtimes)
                    for one in self._sites
                ],
                dtype=np.bool_,
            )
        return self._takes[kind]

    def _constraint_mask(self, constraint: Constraint) -> Mask:
        """Return where `constraint` holds, evaluating it once per distinct value rather than per node."""
        if constraint not in self._holds:
            codes, values = self._column(constraint.attribute)
            truth = np.array([constraint.holds_for(value) for value in values], dtype=np.bool_)
            self._holds[constraint] = truth[codes]
        return self._holds[constraint]

    def _column(self, attribute: str) -> tuple[Numbers, list[str | None]]:
        if attribute not in self._coded:
            code: dict[str | None, int] = {}
            codes = [code.setdefault(attribute_of(one.facts, one.labels, attribute), len(code)) for one in self._sites]
            self._coded[attribute] = np.array(codes, dtype=np.int64), list(code)
        return self._coded[attribute]

    def _preference_scores(self, spec: ServiceSpec) -> Numbers:
        total = np.zeros(len(self._sites), dtype=np.int64)
        for one in spec.placement.prefer:
            total += one.weight * self._constraint_mask(parse_constraint(one.match))
        return total
