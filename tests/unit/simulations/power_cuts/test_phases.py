"""A server loses its power in each phase of an update and of a restore. `stories` has what must hold afterwards."""

import itertools
from functools import cache

import pytest

from consensus.state.handlers.updates import phases as update_handlers
from node.app_data.history import snapshot_restore
from node.app_data.history.keeper import HistoryKeeper
from node.app_data.pool_members.member import Member
from node.services.previews.controller import PreviewController
from node.services.updates import comparison
from orca.model.restores.views import RestorePhase
from orca.model.updates.progress import UpdatePhase
from tests.unit.simulations.power_cuts.stories import Cut, Restore, Update, Victim, ViolationError

WAY_BACK = (UpdatePhase.UNDOING, UpdatePhase.RETURNING, RestorePhase.REVERTING)
"""The phases that only a failure leads to. Any other that is added to the product must occur in every run."""
OUTCOMES = {
    (Update, False): UpdatePhase.DONE,
    (Update, True): UpdatePhase.UNDONE,
    (Restore, False): RestorePhase.DONE,
    (Restore, True): RestorePhase.FAILED,
}
"""How each kind of story ends without a power cut, by whether it is failing."""
MOMENTS = {"start": 0.0, "middle": 0.4, "end": 0.97}
"""The part of its phase that has passed at the cut."""
SEEDS = {"start": 2, "middle": 1, "end": 3}
RETURNS = {"early": 2.0, "late": None}
"""An early server is back before anything takes over from it."""


def phases_of(kind, is_failing):
    """Return the phases that a story passes through. A cut right after its outcome must not take that back."""
    outcome = OUTCOMES[kind, is_failing]
    steps = [phase for phase in type(outcome) if not phase.has_ended]
    return [*(phase for phase in steps if is_failing or phase not in WAY_BACK), outcome]


@cache
def undisturbed(kind, is_failing, victim, seed):
    return kind(seed, victim, is_failing=is_failing).play()


def story_of(kind, is_failing, phase, victim, moment, returns, *, seed):
    """Return a story with a cut. Up to that, it is the same as one without, which tells how long the phase lasts."""
    after_s = MOMENTS[moment] * undisturbed(kind, is_failing, victim, seed).duration_s(phase)
    return kind(seed, victim, Cut(phase, after_s, RETURNS[returns]), is_failing=is_failing)


def length_of(is_failing, phase, victim, moment, returns):
    """Return the shortest run with a case. CI loses the leader and the owner once in each phase."""
    if moment != "middle" or victim not in {Victim.LEADER, Victim.OWNER}:
        return pytest.mark.long
    is_in_ci = returns == "late" and is_failing == (phase in WAY_BACK)
    return pytest.mark.medium if is_in_ci else pytest.mark.long


def cases():
    for kind, is_failing in OUTCOMES:
        for case in itertools.product(phases_of(kind, is_failing), Victim, MOMENTS, RETURNS):
            phase, victim, moment, returns = case
            length = length_of(is_failing, *case)
            # Until production changes, a failing release behaves like a good one.
            is_alike = is_failing and kind is Update and not (phase.affects_production or phase.has_ended)
            if length.name == "long" and (is_alike or moment == "middle"):
                continue

            story = f"{'failing' if is_failing else 'good'}_{kind.__name__.lower()}"
            name = "-".join((story, phase.value, victim.value, moment, returns))
            yield pytest.param(kind, is_failing, *case, id=name, marks=length)


@pytest.mark.parametrize(("kind", "is_failing"), OUTCOMES)
def test_story_without_a_cut_passes_through_its_phases_in_order(kind, is_failing):
    story = undisturbed(kind, is_failing, Victim.OWNER, SEEDS["middle"])
    assert list(story.entered_at) == phases_of(kind, is_failing)


@pytest.mark.parametrize(("kind", "is_failing", "phase", "victim", "moment", "returns"), list(cases()))
def test_project_ends_whole_and_serves_after_a_power_cut(kind, is_failing, phase, victim, moment, returns):
    story = story_of(kind, is_failing, phase, victim, moment, returns, seed=SEEDS[moment]).play()
    assert story.cut_in is phase

    # The cut changes the outcome only if it hits the owner, or a server that has yet to shut its gate and stop.
    has_owner = victim in {Victim.LEADER, Victim.STANDBY}
    if has_owner and phase not in {UpdatePhase.PREPARING, UpdatePhase.SHUTTING, UpdatePhase.KEEPING}:
        assert story.outcome.phase is OUTCOMES[kind, is_failing]


def test_seed_replays_exactly():
    case = (Restore, False, RestorePhase.REPLACING, Victim.OWNER, "middle", "late")
    first = story_of(*case, seed=1).play()
    second = story_of(*case, seed=1).play()
    assert first.world.digest() == second.world.digest()


async def do_nothing(*_arguments):
    """Stand for a step that a bug leaves out."""


async def keep_an_earlier_snapshot(keeper, _taker):
    return keeper._store.record.history.snapshots[0]


def bug(name, patch, case, check, length=pytest.mark.long):
    return pytest.param(patch, case, check, id=name, marks=length)


BUG_SEEDS_MAX = 20
"""Some bugs show only if the cut wins a race."""
BUGS = [
    bug(
        "update_overlooks_a_takeover_during_its_migration",
        (update_handlers._Transition, "_ownership", lambda _: ""),
        (Update, False, UpdatePhase.APPLYING, Victim.OWNER, "middle", "late"),
        "whole: release 2 has data that is not its own",
        pytest.mark.short,
    ),
    bug(
        "update_is_undone_before_a_standby_has_the_data",
        (Member, "_confirm_own", do_nothing),
        (Update, True, UpdatePhase.RETURNING, Victim.OWNER, "start", "late"),
        "whole: old code has new data",
    ),
    bug(
        "update_forgets_a_database_that_restarts_as_the_gate_shuts",
        (comparison, "refreshed_databases", lambda _baseline, present: present),
        (Update, True, UpdatePhase.PREPARING, Victim.OWNER, "middle", "early"),
        "durability",
    ),
    bug(
        "update_leaves_its_preview",
        (PreviewController, "_expire", do_nothing),
        (Update, False, UpdatePhase.CONTROL, Victim.OWNER, "middle", "late"),
        "progress: the preview has not gone",
    ),
    bug(
        "restore_ends_before_a_standby_has_the_data",
        (Member, "_confirm_own", do_nothing),
        (Restore, False, RestorePhase.DONE, Victim.OWNER, "start", "late"),
        "whole: old code has new data",
        pytest.mark.short,
    ),
    bug(
        "restore_keeps_outdated_data_for_its_undo",
        (HistoryKeeper, "keep_for_undo", keep_an_earlier_snapshot),
        (Restore, False, RestorePhase.REPLACING, Victim.LEADER, "middle", "late"),
        "durability",
    ),
    bug(
        "restore_does_not_wait_for_the_frontends",
        (snapshot_restore, "wait_for_stopping_replicas", do_nothing),
        (Restore, False, RestorePhase.REPLACING, Victim.LEADER, "middle", "early"),
        "whole: the other release still runs",
    ),
]


@pytest.mark.parametrize(("patch", "case", "check"), BUGS)
def test_injected_bug_is_caught(patch, case, check):
    for seed in range(1, BUG_SEEDS_MAX + 1):
        story = story_of(*case, seed=seed)
        violation = violation_with(patch, story)
        if violation:
            break
    assert violation.startswith(check)

    # A catch counts only if the same seed passes without the bug.
    story_of(*case, seed=seed).play()


def violation_with(patch, story):
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(*patch)
        try:
            story.play()
        except ViolationError as error:
            return str(error)
    return ""
