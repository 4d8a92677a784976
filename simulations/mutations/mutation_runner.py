"""Run mutations and report which checker catches each, and after how many seeds."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

import msgspec

from node.cluster.replication.voter_policy import VoterPolicy
from simulations.mutations import failover as failover_bugs
from simulations.mutations import gossip as members
from simulations.mutations import nodes, voter_selection
from simulations.mutations import postgres as postgres_bugs
from simulations.mutations import raft as raft_bugs
from simulations.mutations import volumes as volume_bugs
from simulations.mutations.raft_driver_and_disk import HOSTS
from simulations.register_node import RegisterNode
from simulations.scenarios import failover, gossip, postgres, raft, services, volumes
from simulations.scenarios import voter_selection as subgroup
from simulations.scenarios.raft_fault_plans import PLANS
from simulations.scenarios.report import Report

SEEDS_MAX: Final = 200


class Mutation(msgspec.Struct, frozen=True, kw_only=True):
    """An injected bug and the plans to try it under. `run` includes the bug; `run_sound` does not."""

    name: str
    what: str
    plans: tuple[str, ...]
    run: Callable[[int, str], Report]
    run_sound: Callable[[int, str], Report]


class Catch(msgspec.Struct, frozen=True, kw_only=True):
    """The result for one mutation: the first seed that caught it (None if none did), and the violation."""

    mutation: str
    what: str
    seeds_tried: int
    seed: int | None = None
    plan: str = ""
    checker: str = ""
    detail: str = ""


_RAFT: Final = {plan.name: plan for plan in PLANS}
_GOSSIP: Final = {plan.name: plan for plan in members.PLANS}
_SERVICES: Final = {plan.name: plan for plan in nodes.PLANS}
_VOLUMES: Final = {plan.name: plan for plan in volume_bugs.PLANS}


def _first_line(thing: type) -> str:
    return (thing.__doc__ or "").partition("\n")[0]


def _raft_mutation(part: type, plans: Iterable[str], run_sound: Callable[[int, str], Report]) -> Mutation:
    def run(seed: int, plan: str) -> Report:
        with raft_bugs.injected(part):
            return run_sound(seed, plan)

    return Mutation(name=part.__name__, what=_first_line(part), plans=tuple(plans), run=run, run_sound=run_sound)


def _run_raft(seed: int, plan: str) -> Report:
    return raft.run(seed, _RAFT[plan])


def _run_subgroup(seed: int, _plan: str) -> Report:
    return subgroup.run(seed)


def _host_mutation(process: type[RegisterNode]) -> Mutation:
    return Mutation(
        name=process.__name__,
        what=_first_line(process),
        plans=tuple(_RAFT),
        run=lambda seed, plan: raft.run(seed, _RAFT[plan], process_type=process),
        run_sound=_run_raft,
    )


def _gossip_mutation(bug: members.Bug) -> Mutation:
    def run(seed: int, plan: str) -> Report:
        with members.injected(bug):
            return gossip.run(seed, plan=_GOSSIP[plan])

    return Mutation(
        name=bug.part.__name__,
        what=_first_line(bug.part),
        plans=tuple(_GOSSIP),
        run=run,
        run_sound=lambda seed, plan: gossip.run(seed, plan=_GOSSIP[plan]),
    )


def _node_mutation(bug: nodes.NodeBug, plans: Iterable[str], run_sound: Callable[[int, str], Report]) -> Mutation:
    def run(seed: int, plan: str) -> Report:
        with nodes.injected(bug):
            return run_sound(seed, plan)

    return Mutation(
        name=bug.part.__name__, what=_first_line(bug.part), plans=tuple(plans), run=run, run_sound=run_sound
    )


def _run_services(seed: int, plan: str) -> Report:
    return services.run(seed, plan=_SERVICES[plan])


def _run_volumes(seed: int, plan: str) -> Report:
    return volumes.run(seed, plan=_VOLUMES[plan])


def _voter_mutation(bug: type[VoterPolicy]) -> Mutation:
    return Mutation(
        name=bug.__name__,
        what=_first_line(bug),
        plans=(subgroup.NAME,),
        run=lambda seed, _plan: subgroup.SubgroupChaos(seed, seating_type=bug).run(),
        run_sound=_run_subgroup,
    )


MUTATIONS: Final[tuple[Mutation, ...]] = (
    *(_raft_mutation(part, _RAFT, _run_raft) for part in raft_bugs.PARTS),
    *map(_host_mutation, HOSTS),
    *map(_voter_mutation, voter_selection.POLICIES),
    *(_raft_mutation(part, (subgroup.NAME,), _run_subgroup) for part in voter_selection.RAFT_PARTS),
    *map(_gossip_mutation, members.BUGS),
    *(_node_mutation(bug, _SERVICES, _run_services) for bug in nodes.BUGS),
    *(_node_mutation(bug, _VOLUMES, _run_volumes) for bug in volume_bugs.BUGS),
    *(_node_mutation(bug, (postgres.NAME,), lambda seed, _: postgres.run(seed)) for bug in postgres_bugs.BUGS),
    *(_node_mutation(bug, (failover.NAME,), lambda seed, _: failover.run(seed)) for bug in failover_bugs.BUGS),
)


def find(names: Iterable[str]) -> list[Mutation]:
    """Return the named mutations, or all if `names` is empty. Raises KeyError for an unknown name."""
    by_name = {mutation.name: mutation for mutation in MUTATIONS}
    return [by_name[name] for name in names] or list(MUTATIONS)


def hunt(mutation: Mutation, seeds_max: int = SEEDS_MAX, first: int = 1) -> Catch:
    """Run seeds with the bug, each under every plan, until a checker catches it.

    A run that also fails without the bug does not count.
    """
    for seed in range(first, first + seeds_max):
        for plan in mutation.plans:
            report = mutation.run(seed, plan)
            if report.is_good or not mutation.run_sound(seed, plan).is_good:
                continue
            violation = report.violations[0]
            return Catch(
                mutation=mutation.name,
                what=mutation.what,
                seeds_tried=seed - first + 1,
                seed=seed,
                plan=plan,
                checker=violation.checker,
                detail=violation.detail,
            )
    return Catch(mutation=mutation.name, what=mutation.what, seeds_tried=seeds_max)


def print_table(say: Callable[[str], None], only: Sequence[str], seeds_max: int | None) -> int:
    """Print one row per mutation. Return 1 if any was not caught."""
    missed = 0
    say(f"{'bug':<29}{'seeds':>5}  {'scenario':<11}{'found by':<22}what")
    for mutation in find(only):
        catch = hunt(mutation, seeds_max or SEEDS_MAX)
        missed += catch.seed is None
        found_by = catch.checker or f"NOT FOUND in {catch.seeds_tried}"
        say(f"{catch.mutation:<29}{catch.seeds_tried:>5}  {catch.plan:<11}{found_by:<22}{catch.what}")
    say(f"{len(find(only)) - missed} of {len(find(only))} found")
    return 1 if missed else 0
