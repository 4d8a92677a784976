"""Mutations of the rules by which a replicated database changes its primary."""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from consensus import owner_election
from consensus.postgres import failover
from consensus.postgres.group import PostgresGroup
from consensus.state.cluster import ClusterState
from consensus.state.handlers import plans
from consensus.state.handlers.postgres import dissolve_group
from node.app_data.postgres import member
from node.app_data.postgres.protocol import Observation
from node.app_data.postgres.startup_check import StartupCheck
from orca.model.ids import NodeId, ServiceId
from orca.model.postgres import WalPosition
from orca.model.units import WallMs
from simulations.mutations.nodes import NodeBug


class ElectsTheFirstToReport:
    """Promotes a standby before all guarantors have reported."""

    @staticmethod
    def put(_guarantors: object, finals: Mapping[str, WalPosition]) -> bool:
        """Accept any report as proof."""
        return bool(finals)


class IgnoresPositions:
    """Promotes any guarantor instead of the one with the most WAL."""

    @staticmethod
    def put(_guarantors: object, finals: Mapping[str, WalPosition], *_tie_breakers: object) -> str:
        """Choose by name."""
        return min(finals)


class ReportsWhileConnected:
    """Reports the end of a standby's WAL while it can still receive more."""

    @staticmethod
    def put(seen: Observation) -> bool:
        """Take any running server for fenced."""
        return seen.server is not None


class DropsGuarantorsEarly:
    """Forgets a guarantor before the primary has stopped counting it."""

    @staticmethod
    def put(group: PostgresGroup, wanted: dict[str, NodeId]) -> PostgresGroup:
        """Replace the guarantors instead of adding to them."""
        return replace(group, version=group.version + 1, synchronous=wanted, guarantors=wanted, is_asynchronous=False)


class StaysProtectedAlone:
    """Still fails over after the primary has acknowledged commits alone."""

    @staticmethod
    def put(group: PostgresGroup) -> PostgresGroup:
        """Keep the guarantors."""
        return replace(group, version=group.version + 1, synchronous={}, is_asynchronous=True)


class SkipsRewind:
    """Starts a former primary without rewinding it."""

    @staticmethod
    def put(_group: PostgresGroup, seen: Observation) -> bool:
        """Take any copy for a part of the primary's history."""
        return bool(seen.copy)


class TrustsItsDisk:
    """Starts a primary without comparing its WAL with the standbys'."""

    @staticmethod
    def put() -> StartupCheck:
        """Return a check that is never updated with a standby's report."""
        check = StartupCheck()
        update = check.update
        check.update = lambda group, seen, _peers, *rest: update(replace(group, guarantors={}), seen, {}, *rest)  # type: ignore[method-assign]
        return check


class KeepsTheFirstSlot:
    """Ends replication with the copy in the first slot instead of the primary's."""

    @staticmethod
    def put(state: ClusterState, service: ServiceId, _survivor: NodeId, at_ms: WallMs) -> None:
        """Choose the survivor by its slot."""
        members = state.postgres[service].members
        dissolve_group(state, service, min(members, key=members.__getitem__), at_ms)


BUGS: Final = (
    NodeBug(part=ElectsTheFirstToReport, place=owner_election, name="_is_complete", put=ElectsTheFirstToReport.put),
    NodeBug(part=IgnoresPositions, place=owner_election, name="_most_current", put=IgnoresPositions.put),
    NodeBug(part=ReportsWhileConnected, place=member, name="_is_fenced", put=ReportsWhileConnected.put),
    NodeBug(part=DropsGuarantorsEarly, place=failover, name="_synchronize", put=DropsGuarantorsEarly.put),
    NodeBug(part=StaysProtectedAlone, place=failover, name="_go_alone", put=StaysProtectedAlone.put),
    NodeBug(part=SkipsRewind, place=member, name="_shares_history", put=SkipsRewind.put),
    NodeBug(part=TrustsItsDisk, place=member, name="StartupCheck", put=TrustsItsDisk.put),
    NodeBug(part=KeepsTheFirstSlot, place=plans, name="dissolve_group", put=KeepsTheFirstSlot.put),
)
