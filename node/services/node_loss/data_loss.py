"""Find the data that a lost node takes with it, and the newest copy that is left. No I/O."""

import math
from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.scheduler.data_controller import REPAIR_FIX
from consensus.scheduler.data_controllers import replication_advice
from consensus.scheduler.failover.obstacles import failover_advice
from consensus.scheduler.failover.service_gaps import service_gaps
from consensus.scheduler.failover.stray_data_gaps import stray_data_gaps
from consensus.state.queries.backups import is_in_repository, volume_backups
from consensus.state.queries.replicated_data.lookup import group_failing_over_from, group_of_volumes, replicated_data
from consensus.state.queries.replicated_data.project_volumes import ProjectVolumes
from consensus.state.queries.volume_transfers import file_standbys_of
from consensus.state.queries.volumes.locations import has_moved_away
from consensus.state.records.failover import FailoverGroup
from node.app_data.backups.coverage import coverage
from node.services.node_loss.scenario import Scenario
from node.services.node_loss.takeover import STANDBY_FIX
from orca.model.events import Severity
from orca.model.failover.protection import GapKind
from orca.model.failover.settings import DEFAULT_SNAPSHOT_EVERY_S
from orca.model.failover.views import UNCONFIRMED_WRITES
from orca.model.ids import NodeId, ProjectName
from orca.model.nodes.facts import NodeAvailability
from orca.model.nodes.loss import LossImpact, LossTopic
from orca.model.spec.service import ServiceSpec
from orca.model.units import format_duration
from orca.model.volumes.storage import pinned_volumes, volume_label

_BACKUP_FIX: Final = "back up to a place outside the cluster: `orca backup repository URL`"


class _Fallback(NamedTuple):
    at_ms: int
    name: str


def fallback_fix(scenario: Scenario, volume: str) -> str:
    """Return how to protect a volume that cannot fail over: with backups, unless they would leave it out."""
    state, repository = scenario.state, scenario.state.known_backups.repository
    items, _ = coverage(state, () if repository is None else repository.settings.exclude)
    if file_standbys_of(state, (volume,)) or all(item.volume != volume for item in items):
        return _standby_fix(scenario, volume)
    if repository is None or not repository.settings.is_off_hosts:
        return _BACKUP_FIX
    if not is_in_repository(state, volume):
        return "back it up: `orca backup now`"
    return "it cannot fail over; to lose less in a restore, back up more often: `orca backup repository --every TIME`"


def _standby_fix(scenario: Scenario, volume: str) -> str:
    """Return the command that gives `volume` a standby, on a node without a volume of that name."""
    state, record = scenario.state, scenario.state.volumes.get(volume)
    owners = set() if record is None else {one.node for one in record.homes}
    free = (state.nodes[one] for one in (scenario.remaining & state.nodes.keys()) - owners)
    usable = (node for node in free if node.availability is NodeAvailability.ACTIVE and not node.is_witness)
    target = min((node.name for node in usable), default="")
    source = f" --from {scenario.name}" if len(owners) > 1 else ""
    command = f"`orca volume standby {volume}{source} --to {target or 'NODE'}`"
    return f"keep a copy: {command}" if target else f"add a node, and keep a copy there: {command}"


def protection_fix(scenario: Scenario, volume: str, writers: list[ServiceSpec]) -> str:
    """Return the settings that would let `volume` outlive the node without a command; empty if there are none."""
    if preview := scenario.state.project_copies.get(ProjectName(volume.partition("/")[0])):
        return f"a preview does not fail over; if it is lost, delete it and copy {preview.source} again"
    failover = failover_advice(scenario.state, volume)
    if failover and len(scenario.state.nodes) < 3:
        failover = f"have three nodes, and {failover}"
    return "; or ".join(filter(None, (failover, next(filter(None, map(replication_advice, writers)), ""))))


def data_impacts(scenario: Scenario) -> Iterator[LossImpact]:
    """Yield the volumes, standbys and backups on the node."""
    for (volume, path), writers in _volumes(scenario).items():
        group = group_of_volumes(scenario.state, (volume,))
        pool = group_failing_over_from(scenario.state, (volume,), scenario.node)
        if pool is not None:
            yield _pooled_volume(scenario, pool, volume, path, writers)
        elif group is None or scenario.node not in group.members:
            yield _lost_volume(scenario, volume, path, writers)
        elif not group.has_every_write(scenario.remaining):
            lost = _lost_volume(scenario, volume, path, writers)
            message = f"may have commits that no other member has; at worst it {lost.message}"
            yield replace(lost, message=message, fix=REPAIR_FIX)
    for standby in scenario.state.standbys.values():
        if standby.target == scenario.node:
            volume = standby.volumes[0].id
            yield LossImpact(
                topic=LossTopic.DATA,
                severity=Severity.INFO,
                subject=f"volume {standby.label}",
                project=volume.partition("/")[0],
                message=f"loses its standby; the data is on {standby.source_name}",
            )
    holders = _cluster_backup_holders(scenario)
    if scenario.node in holders and holders.isdisjoint({None, *scenario.remaining}):
        message = f"loses its scheduled backups, which are on the disk of {scenario.name}"
        yield LossImpact(
            topic=LossTopic.BACKUP, severity=Severity.WARNING, subject="the cluster", message=message, fix=_BACKUP_FIX
        )


def _volumes(scenario: Scenario) -> dict[tuple[str, str], list[ServiceSpec]]:
    """Return the ID and host path of each volume on the node, with the services that write to it."""
    state, node = scenario.state, scenario.node
    found: dict[tuple[str, str], list[ServiceSpec]] = {}
    for record in state.volumes.values():
        users = [one.service for one in record.homes if one.node == node]
        if (users or record.fingerprint(node)) and node not in record.lost:
            found[record.id, record.path] = [state.services[one].spec for one in users if one in state.services]
    for one in state.allocation_table.of_node(node).values():  # global services, and binds before schema 2
        for volume in pinned_volumes(spec := state.spec_of(one), one.slot):
            if not has_moved_away(state, one, volume.id):
                found.setdefault((volume.id, volume.path), [spec])
    return found


def _pooled_volume(
    scenario: Scenario, group: FailoverGroup, volume: str, path: str, writers: list[ServiceSpec]
) -> LossImpact:
    if ProjectVolumes(scenario.state, group).has_every_write(scenario.remaining):
        window = "the last seconds"
        if group.settings.snapshot_every_s > DEFAULT_SNAPSHOT_EVERY_S:
            window = f"about the last {format_duration(group.settings.snapshot_every_s)}"

        impact = LossImpact(
            topic=LossTopic.DATA,
            severity=Severity.INFO,
            subject=f"volume {volume_label(volume, path)}",
            project=group.project,
            message=f"keeps what was written to it before any output; {UNCONFIRMED_WRITES} of {window} may be lost",
        )
        specs = [record.spec for record in scenario.state.services.values() if record.spec.project == group.project]
        gaps = [gap for spec in specs for gap in service_gaps(spec) if gap.kind is not GapKind.VOLUME]
        gaps += (gap for gap in scenario.call_gaps.of_project(specs) if gap.kind is GapKind.CALL)
        gaps += stray_data_gaps(scenario.state, scenario.facts.observed.statuses, specs)
        if not gaps or scenario.node != group.owner:
            return impact
        message = f"may lose acknowledged writes: {gaps[0].problem}"
        return replace(
            impact,
            severity=Severity.WARNING,
            message=message,
            fix=gaps[0].fix,
            loses_data=True,
            copy_age_s=round(group.settings.snapshot_every_s),
        )
    lost = _lost_volume(scenario, volume, path, writers)
    return replace(lost, message=f"may have writes that no standby has; at worst it {lost.message}", fix=STANDBY_FIX)


def _lost_volume(scenario: Scenario, volume: str, path: str, writers: list[ServiceSpec]) -> LossImpact:
    fallbacks, caveats = _fallbacks(scenario, volume)
    age_s = None
    message = "is lost, with no known copy on another host"
    if fallbacks:
        age_s = max(1, math.ceil((scenario.facts.now_ms - max(fallbacks).at_ms) / 1000))
        message = f"loses the writes of the last {format_duration(age_s)}, the age of {max(fallbacks).name}"
    if advice := protection_fix(scenario, volume, writers):
        fix = advice
    elif not writers:
        fix = f"no service uses it; save it with `orca backup volume {volume} FILE`, or remove it"
    elif any(one.is_global for one in writers):
        fix = _BACKUP_FIX
    elif any(one.target in scenario.remaining for one in file_standbys_of(scenario.state, (volume,), scenario.node)):
        fix = f"refresh its file standby more often: `orca volume standby {volume} --every TIME`"
    else:
        fix = fallback_fix(scenario, volume)
    return LossImpact(
        topic=LossTopic.DATA,
        severity=Severity.ERROR,
        subject=f"volume {volume_label(volume, path)}",
        project=volume.partition("/")[0],
        message="; ".join((message, *caveats)),
        fix=fix,
        loses_data=True,
        copy_age_s=age_s,
    )


def _fallbacks(scenario: Scenario, volume: str) -> tuple[list[_Fallback], list[str]]:
    """Return the copies that outlive the node, and why others do not count."""
    state = scenario.state
    fallbacks, caveats = [], []
    for replicated in replicated_data(state, (volume,), scenario.node):
        for standby in replicated.standbys():
            name = f"its standby on {standby.node_name}"
            if not standby.is_complete:
                caveats.append(f"{name} is incomplete")
            elif standby.node not in scenario.remaining:
                caveats.append(f"{name} is down")
            elif standby.data_at_ms is not None:
                fallbacks.append(_Fallback(standby.data_at_ms, name))
    backups = volume_backups(state, volume, scenario.node)
    for backup in backups:
        if backup.held_by is not None and backup.held_by not in scenario.remaining:
            caveats.append(f"its backup is on the disk of {scenario.name_of(backup.held_by)}")
        else:
            fallbacks.append(_Fallback(backup.at_ms, "its backup"))
            if backup.verification is not None and backup.verification.failure:
                caveats.append("the last verification of its backup failed")
    if not (fallbacks or backups) and volume in state.volumes and (at_ms := state.volumes[volume].backup_at_ms):
        age = format_duration(max(1, (scenario.facts.now_ms - at_ms) // 1000))
        caveats.append(f"a backup file was made {age} ago, which helps if you keep it elsewhere")
    return fallbacks, caveats


def _cluster_backup_holders(scenario: Scenario) -> set[NodeId | None]:
    """Return the nodes that have a backup of the cluster on their disks; None stands for a place outside."""
    known = scenario.state.known_backups
    holders = {None if ": orca-" in one.place else one.node for one in known.made}  # "PROGRAM: NAME"
    if (repository := known.repository) is not None and repository.status.made_at_ms is not None:
        holders.add(None if repository.settings.is_off_hosts else repository.runner)
    return holders
