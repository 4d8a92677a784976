"""The steps of a run, as a function of its seed."""

import itertools
import random
from dataclasses import dataclass

from tests.system.chaos.workload import DATABASES, DOMAINS, NAMED, PRESS, REPLICATED, SERVERS

SERVICES = (*SERVERS, *DATABASES)
FAULTS = {
    "power": ("off", "reboot", "clean reboot"),
    "daemon": ("killed",),
    "hung_daemon": ("stopped",),
    "dockerd": ("stopped", "frozen", "killed"),
    "partition": ("both ways", "one way", "the other way"),
    "large_packets": ("both ways", "incoming", "outgoing"),
    "dead_mesh": ("blocked",),
    "clock_step": ("365", "1", "-365"),
    "new_address": ("leased",),
    "late_gossip": ("dropped",),
    "full_disk": ("full", "kept full"),
    "hung_disk": ("frozen",),
    "hung_databases": ("stopped",),
    "blip": ("2", "5", "8"),
    "slow_disk": ("100",),
    "starved_cpu": ("2", "4"),
    "paused_gate": ("stopped",),
    "old_firewall_rules": ("loaded",),
}
"""The variants of each fault. That of a slow disk is its KiB per second, and that of a CPU its percent of a core."""
SLOWNESSES = ("slow_disk", "starved_cpu")
SICKNESSES = (
    ("large_packets", "both ways"),
    ("dockerd", "killed"),
    ("full_disk", "kept full"),
    ("dead_mesh", "blocked"),
    ("clock_step", "365"),
    ("new_address", "leased"),
    ("partition", "one way"),
    ("starved_cpu", "2"),
    ("slow_disk", "100"),
    ("partition", "the other way"),
    ("large_packets", "incoming"),
    ("large_packets", "outgoing"),
    ("clock_step", "-365"),
)
"""The faults of a host that keeps running. Each kind occurs once before any is repeated in another direction."""
FAULT_KINDS = (*FAULTS, "snapshot", "restored_disk")
"""The last two occur only together."""
ACTIONS = {
    "deploy": (SERVICES, ("env", "image", "recompressed image", "secret")),
    "failed_deploy": (SERVERS, ("env", "secret")),
    "rename": ((*DATABASES, *NAMED), ("with --prune", "without --prune")),
    "remove": (SERVICES, ("",)),
    "roll_back": (SERVICES, ("env", "image", "secret")),
    "restart": (SERVICES, ("",)),
    "scale": (SERVERS, ("1", "2", "3")),
    "drain": (SERVICES, ("", "--with-volumes")),
    "move": (DATABASES, ("",)),
    "prune": (DATABASES, ("standby", "standby, recreated", "backup", "backup, recreated")),
    "restore": (DATABASES, ("",)),
}
"""The subjects and variants of each action."""
REPLICATED_ACTIONS = {
    "deploy": "env",
    "failed_deploy": "env",
    "roll_back": "env",
    "restart": "",
    "stop_and_start": "",
    "remove": "",
    "drain": "",
    "switch_over": "",
    "crash": "",
    "restore": "",
}
"""The actions on the replicated database, with their variants. Its host is that of its primary."""
MISTAKES = ("rename_site", "update_site", "rotate_password")
GOING_BACK = (*MISTAKES, "mark", "prune_images", "delete_project", "go_back", "undo", "redeploy", "preview")
"""The actions around a restore or a preview of the project that fails over."""
RESTORES = "restores"
UPDATING = ("update", "reach_phase", "expect_outcome")
"""The steps around a rehearsed deploy of the same project."""
UPDATES = "updates"
UPDATE_PHASES = ("control", "rehearsing", "preparing", "shutting", "keeping", "applying", "undoing", "returning")
UPDATE_OUTCOMES = {"good": "done", "broken": "refused", "damaging": "undone"}
"""How each kind of release ends without a fault."""
EXPECTATIONS = (
    "fails_over", "keeps_routing", "spreads_again", "accepts_writes", "replaces_primary", "rejoins", "accepts_uploads",
    "resumes",
)  # fmt: skip
"""Steps that wait for Orca to do something by itself."""
HOLDS_S = (2, 2, 2, 5, 5, 10, 25, 45)
"""How long faults outlast the actions. The longer ones exceed the delay before replicas are replaced."""
STALE_HOLD_S = 10
"""Time for replicas to start, and for clients with a stale view to call them."""


@dataclass(frozen=True)
class Step:
    """An action, fault or expectation. `host` counts from the host that `subject` ran on when the episode began.

    A fault with `delay_s` strikes that long after the next step has begun.
    """

    kind: str
    subject: str
    variant: str = ""
    host: int = 0
    delay_s: float = 0

    def __str__(self):
        delay = f" after {self.delay_s} s" if self.delay_s else ""
        return f"{self.kind}({', '.join(filter(None, (self.subject, self.variant)))}, host +{self.host}){delay}"


@dataclass(frozen=True)
class Episode:
    steps: tuple[Step, ...]
    hold_s: int


def episodes(seed, *, has_replication=True, has_failover=True, has_restores=True, has_updates=True, only=""):
    """Yield episodes without end. The first are a takeover, a lost Postgres primary, an update and a restore.

    After those, of every four, one has a sick host and one a restore or a preview. Every twelfth has an update.
    `only` aims all at one of `REPLICATED`, `PRESS`, `RESTORES` and `UPDATES` instead.
    """
    opening = {
        _owner_is_lost: has_failover,
        _primary_is_lost: has_replication,
        _update_that_begins: has_updates,
        _restore_that_begins: has_restores,
    }
    for pattern, is_possible in opening.items():
        if is_possible and not only:
            rng = random.Random(f"{seed}/{pattern.__name__}")
            yield Episode(tuple(pattern(rng)), HOLDS_S[0])

    others = _other_episodes(seed, has_replication=has_replication, has_failover=has_failover, only=only)
    for number in itertools.count():
        if only == UPDATES or (has_updates and not only and number % 12 == 10):
            rng = random.Random(f"{seed}/update/{number}")
            patterns, weights = zip(*_UPDATE_PATTERNS.items(), strict=True)
            yield Episode(tuple(rng.choices(patterns, weights)[0](rng)), rng.choice(HOLDS_S))
        elif only == RESTORES or (has_restores and not only and number % 4 == 3):
            rng = random.Random(f"{seed}/restore/{number}")
            patterns, weights = zip(*_RESTORE_PATTERNS.items(), strict=True)
            yield Episode(tuple(rng.choices(patterns, weights)[0](rng)), rng.choice(HOLDS_S))
        elif has_restores and not only and number % 4 == 1:
            rng = random.Random(f"{seed}/sick/{number}")
            kind, variant = rng.choice(SICKNESSES)
            yield Episode((Step(kind, rng.choice((PRESS, REPLICATED)), variant, rng.choice((0, 0, 0, 1))), _RESUMES), 0)
        else:
            yield next(others)


def _other_episodes(seed, *, has_replication, has_failover, only):
    """Yield episodes without end. Every third from the fifth on is a recovery, so that 20 episodes have each one.

    The episode after a recovery is about the replicated database. Every sixth from the tenth on is about the
    project that fails over.
    """
    for number in itertools.count():
        rng = random.Random(f"{seed}/{number}")
        if only == PRESS or (has_failover and not only and number > 5 and number % 6 == 3):
            patterns, weights = zip(*_PRESS_PATTERNS.items(), strict=True)
            yield Episode(tuple(rng.choices(patterns, weights)[0](rng)), rng.choice(HOLDS_S))
            continue
        if only == REPLICATED or (has_replication and number >= 5 and number % 3 == 2):
            patterns, weights = zip(*_REPLICATED_PATTERNS.items(), strict=True)
            yield Episode(tuple(rng.choices(patterns, weights)[0](rng)), rng.choice(HOLDS_S))
            continue
        if number > 1 and number % 3 == 1:
            recovery = _RECOVERIES[(seed + number // 3) % len(_RECOVERIES)]
            yield Episode(tuple(recovery(rng, rng.choice(SERVERS))), HOLDS_S[0])
            continue
        patterns, weights = zip(*_PATTERNS.items(), strict=True)
        pattern = rng.choices(patterns, weights)[0]
        steps, hold_s = tuple(pattern(rng)), rng.choice(HOLDS_S)
        needs_requests = pattern in {_changes_behind_a_stale_view, _two_faults}
        yield Episode(steps, max(hold_s, STALE_HOLD_S) if needs_requests else hold_s)


def _action(rng, kinds=tuple(ACTIONS), subject=None):
    kind = rng.choice([one for one in kinds if subject is None or subject in ACTIONS[one][0]])
    subjects, variants = ACTIONS[kind]
    subject, variant = subject or rng.choice(subjects), rng.choice(variants)
    if subject in DATABASES and kind in {"deploy", "roll_back"}:
        variant = "env"
    return Step(kind, subject, variant, rng.choice((1, 2)))


def _fault(rng, subject, kinds=tuple(FAULTS), hosts=(0, 0, 1, 2), delay_s=0):
    kind = rng.choice(kinds)
    return Step(kind, subject, rng.choice(FAULTS[kind]), rng.choice(hosts), delay_s)


def _action_during_fault(rng):
    action = _action(rng)
    return [_fault(rng, action.subject), action]


def _fault_during_action(rng):
    action = _action(rng)
    return [_fault(rng, action.subject, hosts=(0, action.host), delay_s=rng.choice((0.5, 1, 2, 3, 5))), action]


def _changes_behind_a_stale_view(rng):
    """Replicas swap addresses while another host cannot hear of it."""
    first, second = rng.sample(rng.choice((NAMED, DATABASES, DATABASES, tuple(DOMAINS))), 2)
    stale = _fault(rng, first, ("daemon", "hung_daemon", "late_gossip", "full_disk"), hosts=(1, 2))
    frees = _action(rng, ("deploy", "restart", "remove", "remove"), first)
    takes = rng.choice((_action(rng, ("deploy", "restart"), second), Step("crash", second)))
    # A reboot starts the remaining containers in another order. It needs the quorum no longer.
    return [stale, frees, rng.choice((takes, takes, Step("power", first, "reboot")))]


def _two_actions(rng):
    first = _action(rng)
    return [first, _action(rng, subject=first.subject)]


def _crash_after_action(rng):
    """What an action left behind shows only when a replica has to start again."""
    action = _action(rng, ("failed_deploy", "failed_deploy", "deploy", "roll_back", "rename", "move"))
    return [action, rng.choice((Step("crash", action.subject), Step("power", action.subject, "reboot")))]


def _two_faults(rng):
    subject = rng.choice(SERVICES)
    return [
        _fault(rng, subject, ("late_gossip", "partition", "daemon"), hosts=(1, 2)),
        _fault(rng, subject, hosts=(0,)),
    ]


def _failover(rng):
    database = rng.choice(DATABASES)
    return [
        Step("standby", database, host=rng.choice((1, 2))),
        Step("power", database, "off"),
        Step("promote", database),
    ]


def _dead_host_after_failed_migration(_, server):
    return [Step("failed_migration", server), Step("power", server, "off"), Step("fails_over", server)]


def _engine_stays_down(_, server):
    return [Step("dockerd", server, "stopped"), Step("fails_over", server)]


def _host_away_after_seed_job(rng, server):
    return [
        Step("seed_job", server),
        Step("power", server, "off"),
        Step("fails_over", server),
        _action(rng, ("deploy",), server),
    ]


def _overlapping_deploys(rng, server):
    return [Step("overlapping_deploys", server, "env", rng.choice((0, 1, 2)))]


def _reboot_after_failover(_, server):
    outage = [Step("power", server, "off"), Step("fails_over", server)]
    return [Step("scale", server, "3"), *outage, Step("spreads_again", server)]


def _update_beside_full_disk(rng, server):
    full = Step("full_disk", server, "full", rng.choice((1, 2)))
    return [full, Step("grow_log", server), Step("deploy", server, "env"), Step("keeps_routing", server)]


def _replicated_action(rng):
    kind = rng.choice(tuple(REPLICATED_ACTIONS))
    return Step(kind, REPLICATED, REPLICATED_ACTIONS[kind], rng.choice((1, 2)))


def _member_fails(rng, hosts=(0, 0, 0, 1)):
    fault = _fault(rng, REPLICATED, hosts=hosts)
    # Small writes succeed for a while on a full disk.
    is_replaced = (fault.kind, fault.host) == ("full_disk", 0)
    replacement = [Step("replaces_primary", REPLICATED)] if is_replaced else []
    return [fault, _RESUMES, *replacement, _WRITES]


def _member_is_restored(rng):
    """The host forgets commits and perhaps a change of primary."""
    host = rng.choice((0, 0, 1))
    between = rng.choice(([], [], [Step("switch_over", REPLICATED, host=1)]))
    return [Step("snapshot", REPLICATED, host=host), *between, Step("restored_disk", REPLICATED, host=host), _WRITES]


def _host_is_restored(rng):
    """The host forgets a release."""
    deploy, host = _action(rng, ("deploy",), rng.choice(SERVERS)), rng.choice((0, 1, 2))
    return [Step("snapshot", deploy.subject, host=host), deploy, Step("restored_disk", deploy.subject, host=host)]


def _primary_fails_twice(rng):
    """The second fault strikes before the first primary has caught up, so writes may have to wait for its end."""
    return [*_member_fails(rng, (0,)), Step("rejoins", REPLICATED), _fault(rng, REPLICATED, hosts=(0,))]


def _primary_is_lost(rng):
    """The fault lasts until the other hosts write, so a standby must take over."""
    return [rng.choice((Step("power", REPLICATED, "off"), Step("partition", REPLICATED, "both ways"))), _WRITES]


def _successor_fails_too(rng):
    return [*_primary_is_lost(rng), _fault(rng, REPLICATED, hosts=(0,))]


def _primary_fails_after_standby(rng):
    return [*_member_fails(rng, (1, 2)), Step("rejoins", REPLICATED), Step("power", REPLICATED, "off")]


def _replicated_action_and_fault(rng):
    return [_fault(rng, REPLICATED, delay_s=rng.choice((0, 0, 0, 1, 2, 3, 5, 8))), _replicated_action(rng)]


def _two_replicated_actions(rng):
    return [_replicated_action(rng), _replicated_action(rng)]


def _member_loses_its_volume(rng):
    variant = rng.choice(("running", "stopped", "stopped, recreated"))
    return [Step("prune_member", REPLICATED, variant, rng.choice((0, 0, 1))), _WRITES]


def _press_action(rng):
    return Step(rng.choice(("switch_over", "drain", "crash")), PRESS, host=rng.choice((1, 2)))


def _copy_fails(rng, hosts=(0, 0, 0, 1)):
    return [_fault(rng, PRESS, hosts=hosts), _RESUMES, _UPLOADS]


def _copy_is_restored(rng):
    """The host forgets snapshots and perhaps a change of owner."""
    host = rng.choice((0, 0, 1))
    between = rng.choice(([], [], [Step("switch_over", PRESS, host=1)]))
    return [Step("snapshot", PRESS, host=host), *between, Step("restored_disk", PRESS, host=host), _UPLOADS]


def _voter_is_restored_without_a_quorum(rng):
    """The host forgets a release that only the owner's host has too, and returns while the third is still away."""
    deploy = _action(rng, ("deploy",), rng.choice(SERVERS))
    away = Step("power", PRESS, "off", host=2)
    return [Step("snapshot", PRESS, host=1), away, deploy, Step("restored_disk", PRESS, host=1)]


def _owner_is_lost(rng):
    """The fault lasts until the other hosts accept uploads, so a standby must take over."""
    return [rng.choice((Step("power", PRESS, "off"), Step("partition", PRESS, "both ways"))), _UPLOADS]


def _next_owner_fails_too(rng):
    return [*_owner_is_lost(rng), _fault(rng, PRESS, hosts=(0,))]


def _press_action_and_fault(rng):
    return [_fault(rng, PRESS, delay_s=rng.choice((0, 0, 1, 2, 3, 5))), _press_action(rng)]


def _mistakes_and_restore(rng):
    """Return the steps up to a restore, which is the last."""
    mistakes = rng.sample(MISTAKES, rng.randint(1, 3))
    steps = [Step("mark", PRESS, rng.choice(("with a secret", "as it is"))), *(Step(kind, PRESS) for kind in mistakes)]
    if rng.random() < 0.7:
        steps.append(_PRUNE_IMAGES)
    # The database gets a new password before the deploy does, so only an earlier time has the old one.
    is_one_deploy = mistakes in (["rename_site"], ["update_site"])
    return [*steps, Step("go_back", PRESS, "before the deploy" if is_one_deploy else "to the mark")]


def _fault_for_going_back(rng):
    return _fault(rng, PRESS, delay_s=rng.choice((0, 1, 2, 3, 5, 8)))


def _restore_without_faults(rng):
    undos = [_PRUNE_IMAGES, _UNDO] * rng.choice((0, 1, 1, 2))
    return [*_mistakes_and_restore(rng), *undos, Step("redeploy", PRESS)]


def _fault_during_restore(rng):
    *mistakes, restore = _mistakes_and_restore(rng)
    return [*mistakes, _fault_for_going_back(rng), restore]


def _fault_during_undo(rng):
    return [*_mistakes_and_restore(rng), _PRUNE_IMAGES, _fault_for_going_back(rng), _UNDO]


def _deleted_project_is_restored(rng):
    mark = Step("mark", PRESS, rng.choice(("with a secret", "as it is")))
    return [mark, Step("delete_project", PRESS), _PRUNE_IMAGES, Step("go_back", PRESS, "to the mark")]


def _preview(rng):
    fault = rng.choice(([], [_fault_for_going_back(rng)]))
    return [*fault, Step("preview", PRESS, rng.choice(("expires", "is removed")))]


def _update(rng):
    return Step("update", PRESS, rng.choice(("good", "good", "broken", "damaging", "damaging")))


def _update_without_faults(rng):
    update = _update(rng)
    return [update, Step("expect_outcome", PRESS, UPDATE_OUTCOMES[update.variant])]


def _fault_during_update(rng):
    """The fault waits for a phase, because a delay would hardly ever hit the short ones."""
    update = _update(rng)
    last = {"good": "applying", "broken": "rehearsing", "damaging": "returning"}[update.variant]
    phase = rng.choice(UPDATE_PHASES[: UPDATE_PHASES.index(last) + 1])
    return [update, Step("reach_phase", PRESS, phase), _fault(rng, PRESS)]


def _update_during_fault(rng):
    return [_fault(rng, PRESS), _update(rng)]


def _update_that_begins(rng):
    """A fault that comes first could have the update refused."""
    return rng.choice((_update_without_faults, _fault_during_update))(rng)


def _restore_that_begins(rng):
    return rng.choice((_mistakes_and_restore, _fault_during_undo, _deleted_project_is_restored))(rng)


_UPDATE_PATTERNS = {_update_without_faults: 2, _fault_during_update: 7, _update_during_fault: 1}
_PRUNE_IMAGES = Step("prune_images", PRESS)
_UNDO = Step("undo", PRESS)
_RESTORE_PATTERNS = {
    _restore_without_faults: 2,
    _fault_during_restore: 3,
    _fault_during_undo: 2,
    _deleted_project_is_restored: 1,
    _preview: 3,
}
_RESUMES = Step("resumes", PRESS)
_UPLOADS = Step("accepts_uploads", PRESS)
_PRESS_PATTERNS = {
    _copy_fails: 4,
    _copy_is_restored: 1,
    _voter_is_restored_without_a_quorum: 1,
    _next_owner_fails_too: 1,
    _press_action_and_fault: 3,
}
_WRITES = Step("accepts_writes", REPLICATED)
_REPLICATED_PATTERNS = {
    _member_fails: 4,
    _member_is_restored: 2,
    _primary_fails_twice: 2,
    _successor_fails_too: 1,
    _primary_fails_after_standby: 1,
    _replicated_action_and_fault: 5,
    _two_replicated_actions: 3,
    _member_loses_its_volume: 2,
}
_RECOVERIES = (
    _dead_host_after_failed_migration,
    _engine_stays_down,
    _host_away_after_seed_job,
    _overlapping_deploys,
    _reboot_after_failover,
    _update_beside_full_disk,
)
_PATTERNS = {
    _action_during_fault: 4,
    _fault_during_action: 4,
    _changes_behind_a_stale_view: 3,
    _two_actions: 3,
    _crash_after_action: 2,
    _two_faults: 2,
    _failover: 1,
    _host_is_restored: 1,
}
