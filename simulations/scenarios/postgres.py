"""Update, drain and switch over a replicated database under faults. No acknowledged commit may ever be missing.

After healing, every standby must stream with no command given. Then one primary after the other gets an earlier
snapshot of its disk, hangs, fills its disk, loses its disk, and loses its power for good; writes must resume each time.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final

from consensus.postgres.failover import streaming_members
from consensus.state.commands import DrainNode, PutServices, RemoveService, SpecEntry, UndrainNode
from consensus.state.commands.postgres import SwitchPrimary
from consensus.state.queries.replicated_data.postgres_status import describe_problem
from orca.model.ids import ServiceName
from orca.model.postgres import PostgresSpec, Priority
from orca.model.services.views import RolloutState
from orca.model.spec.service import ContainerImage, MountSpec, ServiceSpec
from simulations.checker_base import CheckerSet
from simulations.fault_selection import FaultMix
from simulations.postgres.cluster import Cluster
from simulations.postgres.host import BROKEN, SERVICE, Host
from simulations.postgres.server import Data
from simulations.scenarios.report import Report
from simulations.world import World

NAME: Final = "postgres"
CHAOS_S: Final = 240.0
SETTLED_WITHIN_S: Final = 180.0
_SWITCHES: Final = {
    "power": ("has_power", False),
    "daemon": ("has_daemon", False),
    "partition": ("is_cut_off", True),
    "late_state": ("is_state_late", True),
    "late_gossip": ("is_gossip_late", True),
}
_TROUBLES: Final = {
    "hang": "is_hung",
    "full_disk": "is_full",
    "dropped_role": "rejects_orca",
    "large_packets": "drops_large_packets",
}
_EVENTS: Final = (
    *_SWITCHES,
    *_SWITCHES,
    *_TROUBLES,
    "link",
    "link",
    "crash",
    "update",
    "broken_update",
    "switchover",
    "drain",
)
_RARE_EVENTS: Final = ("remove", "plain", "resize")


class Postgres:
    """One run of the scenario."""

    def __init__(self, seed: int, trace: Callable[[str], None] | None = None) -> None:
        self.world = World(seed, trace)
        self._rng = self.world.random_stream("scenario")
        self._checks = CheckerSet(self.world, ())
        self.cluster = Cluster(self.world, self._rng.pick((3, 4, 5, 5)), partial(self._checks.report, "durability"))
        self._effects = Counter[str]()
        self._settings = self._draw_settings()

    def run(self) -> Report:
        """Run every phase, up to the first violation."""
        self.cluster.tick()
        self._deploy(self._settings)
        _ = self._settle("the first deploy") and self._disturb() and self._lose_primaries()
        return Report(
            scenario=NAME,
            seed=self.world.seed,
            digest=self.world.digest(),
            mood=FaultMix(amounts={}),
            violations=self._checks.violations,
            effects=dict(self._effects),
            steps=self.world.actions,
            virtual_s=self.world.now,
            done=len(self.cluster.acknowledged),
        )

    def _disturb(self) -> bool:
        pause_s, ends_at = self._rng.pick((1.5, 3.0, 6.0)), self.world.now + CHAOS_S
        while self.world.now < ends_at and self._pass(self._rng.pause_s(pause_s)):
            host = self._primary() if self._rng.happens(0.4) else self._any_host()
            event = self._rng.pick(_RARE_EVENTS if self._rng.happens(0.04) else _EVENTS)
            self.world.note(f"{event} {host.node}")
            self._effects[event] += 1
            if (undo := self._begin(event, host)) is not None:
                self.world.at(min(ends_at, self.world.now + self._rng.pause_s(10.0)), undo)
        while (
            self._pass(1.0)
            and self.world.now < ends_at + SETTLED_WITHIN_S
            and self._rollout is RolloutState.PROGRESSING
        ):
            continue
        if self._rollout is RolloutState.FAILED:  # the faults used up its deadline
            self._deploy(self._settings)
        return self._settle("healing")

    def _begin(self, event: str, host: Host) -> Callable[[], None] | None:
        """Cause an event, and return what ends it."""
        if event in {"power", "crash"}:
            host.container = None
        if event in {"power", "daemon"}:
            host.restart_daemon()
        if event in _SWITCHES:
            name, value = _SWITCHES[event]
            setattr(host, name, value)
            return partial(setattr, host, name, not value)
        if event in _TROUBLES:
            setattr(host.troubles, _TROUBLES[event], True)
            return partial(setattr, host.troubles, _TROUBLES[event], False)
        if event == "link":
            self.cluster.broken_links.add(link := frozenset((host.node, self._any_host().node)))
            return partial(self.cluster.broken_links.discard, link)
        return self._operate(event, host)

    def _operate(self, event: str, host: Host) -> Callable[[], None] | None:
        match event:
            case "drain":
                self._commit(DrainNode, node=host.node)
                return partial(self._commit, UndrainNode, node=host.node)
            case "switchover":
                self._commit(SwitchPrimary, service=SERVICE, node=self._any_host().node)
            case "update" | "resize":
                self._settings = self._draw_settings() if event == "resize" else self._settings
                self._deploy(self._settings)
            case "broken_update":
                self._deploy(self._settings, BROKEN)
            case "plain":
                self._deploy(None)
            case "remove":
                self._commit(RemoveService, service=SERVICE)
        return (lambda: self._deploy(self._settings)) if event in {"broken_update", "plain", "remove"} else None

    def _lose_primaries(self) -> bool:
        host = self._primary()
        snapshot = replace(host.data, wal=list(host.data.wal), is_rolled_back=True)
        self._pass(5.0)
        host.container, host.data = None, snapshot
        host.restart_daemon()
        if not self._settle("the primary's disk was rolled back"):
            return False
        if not (self._replace_troubled_primary("hang") and self._replace_troubled_primary("full_disk")):
            return False
        # With one standby, only the nodes' link checks show who is at fault, and this model has none.
        if self._settings.standbys > 1 and not self._replace_troubled_primary("large_packets"):
            return False
        host = self._primary()
        host.container, host.data = None, Data()
        if not self._settle("the primary lost its disk"):
            return False
        host = self._primary()
        host.container, host.has_power = None, False
        return self._settle("the primary lost power")

    def _replace_troubled_primary(self, trouble: str) -> bool:
        host = self._primary()
        setattr(host.troubles, _TROUBLES[trouble], True)
        if self._pass(25.0) and self._primary() is host:
            self._checks.report("settled", f"the primary is still in place 25 s after its {trouble}")

        before = len(self.cluster.acknowledged)
        self.world.run(self.world.now + 20.0, lambda: len(self.cluster.acknowledged) > before)
        if len(self.cluster.acknowledged) == before:
            self._checks.report("resumes", f"no write succeeds 45 s after the primary's {trouble}")
        setattr(host.troubles, _TROUBLES[trouble], False)
        return self._settle(f"the primary's {trouble}")

    def _settle(self, after: str) -> bool:
        """Run until the database has been in order for a while, so that no late report can be the reason."""
        deadline, since = self.world.now + SETTLED_WITHIN_S, self.world.now
        while self.world.now - since < 8.0:
            before = len(self.cluster.acknowledged)
            if not self._pass(4.0):
                return False
            if problem := self._problem() or ("" if len(self.cluster.acknowledged) > before else "no write succeeds"):
                since = self.world.now
                if since > deadline:
                    self._checks.report("settled", f"{SETTLED_WITHIN_S:g} s after {after}: {problem}")
        return True

    def _problem(self) -> str:
        state = self.cluster.state
        if (group := state.postgres.get(SERVICE)) is None:
            return "it is not replicated"
        reports, hosts = self.cluster.reports(), sum(one.has_power for one in self.cluster.hosts.values())
        if problem := describe_problem(state, SERVICE, reports):
            return problem
        if (streaming := len(streaming_members(group, reports))) != min(self._settings.standbys, hosts - 1):
            return f"{streaming} standbys stream"
        return "the rollout goes on" if self._rollout is RolloutState.PROGRESSING else ""

    @property
    def _rollout(self) -> RolloutState | None:
        record = self.cluster.state.services.get(SERVICE)
        return None if record is None else record.rollout.state

    def _pass(self, seconds: float) -> bool:
        self.world.run(self.world.now + seconds, lambda: bool(self._checks.violations))
        return not self._checks.violations

    def _draw_settings(self) -> PostgresSpec:
        prefer = Priority.AVAILABILITY if self._rng.happens(0.3) else Priority.DURABILITY
        return PostgresSpec(standbys=self._rng.pick((1, 2, 2, 2, 3)), prefer=prefer, rebuild_after_s=20.0)

    def _deploy(self, settings: PostgresSpec | None, variable: str = "UPDATE") -> None:
        spec = ServiceSpec(
            name=ServiceName("db"),
            source=ContainerImage(image="postgres:17"),
            env={variable: self.cluster.fresh()},
            mounts=(MountSpec(target="/data", source="data"),),
            postgres=settings,
        )
        self._commit(PutServices, entries=(SpecEntry(spec=spec, template=spec.env[variable]),))

    def _commit(self, kind: Callable[..., Any], **fields: Any) -> None:
        self.cluster.commit(kind(request_id=self.cluster.fresh(), at_ms=self.cluster.wall(), actor="test", **fields))

    def _any_host(self) -> Host:
        return self._rng.pick(list(self.cluster.hosts.values()))

    def _primary(self) -> Host:
        group = self.cluster.state.postgres.get(SERVICE)
        return self._any_host() if group is None else self.cluster.hosts[group.primary]


def run(seed: int, trace: Callable[[str], None] | None = None) -> Report:
    """Run one seed of this scenario."""
    return Postgres(seed, trace).run()
