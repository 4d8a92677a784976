"""Answers about backups, volumes, replication and secrets. No I/O."""

from collections.abc import Iterator

from node.alerts.ask.cited_statements import Check, ago, check_statements, listed, reason_of, rule_statements
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.question_parser import Question
from node.core.secrets.redaction import quotable
from orca.model.alerts.ask import Statement
from orca.model.alerts.views import AlertRule
from orca.model.backups.views import BackupsReply
from orca.model.failover.views import FAILOVER_SETTING, FailoverState, FailoverView, failing_over
from orca.model.services.run_names import owner_of
from orca.model.services.views import ServiceView
from orca.model.units import format_bytes, format_duration
from orca.model.volumes.views import VolumeView


def backups(question: Question, facts: Facts) -> list[Statement]:
    """Report when the cluster and each volume were last backed up, and what has failed."""
    checks = [one for volume in _volumes(question, facts) for one in _volume_backup(facts, volume)]
    checks += _without_volume(question, facts, "so a backup has only its spec")
    checks = [*(() if facts.backups is None else _cluster_backup(facts, facts.backups)), *checks]
    return rule_statements(facts, AlertRule.BACKUP_OVERDUE) + check_statements(
        facts, checks, "backups", "orca backup ls"
    )


def _cluster_backup(facts: Facts, reply: BackupsReply) -> Iterator[Check]:
    repository = reply.repository
    made_ms = max([0, *(one.made_at_ms for one in reply.backups), (repository.made_at_ms or 0) if repository else 0])
    if failure := reply.failure or (repository.failure if repository else ""):
        yield Check(f"The last backup failed: {quotable(failure)}", False)
    if not (reply.every_s or (repository and repository.every_s)):
        yield Check("No backups of the cluster are scheduled", False)
    elif reply.overdue_s:
        yield Check(f"The next backup is overdue by {format_duration(reply.overdue_s)}", False)
    yield Check(f"The cluster {_backed_up(facts, made_ms)}", bool(made_ms))
    if repository is not None and not repository.is_off_hosts:
        yield Check("The backup repository is on a host of the cluster, and would be lost with it", False)
    trials = () if repository is None else repository.verifications
    for one in trials:
        outcome = f"failed: {quotable(one.failure)}" if one.failure else "succeeded"
        yield Check(f"A trial restore of {one.subject} {ago(facts, one.at_ms)} {outcome}", not one.failure)
    if made_ms and not trials:
        yield Check("No trial restore has verified a backup")


def _volume_backup(facts: Facts, volume: VolumeView) -> Iterator[Check]:
    made_ms = max((one.last_backup_at_ms or 0 for one in volume.locations), default=0)
    yield Check(f"{_title(volume)} {_backed_up(facts, made_ms)}", bool(made_ms))
    if facts.backups is None:
        return
    if reason := facts.backups.left_out.get(volume.id):
        yield Check(f"{_title(volume)} is left out of backups: {quotable(reason)}", False)
    for one in facts.backups.volumes:
        if one.volume == volume.id and (one.failure or one.overdue_s):
            problem = f"failed: {quotable(one.failure)}" if one.failure else "is overdue"
            yield Check(f"The backup of {volume.id} {problem}", False)


def _backed_up(facts: Facts, at_ms: int) -> str:
    return f"was last backed up {ago(facts, at_ms)}" if at_ms else "has no recorded backup"


def volumes(question: Question, facts: Facts) -> list[Statement]:
    """Report where each volume is, whether its data is there, and what copies it has."""
    checks = _without_volume(question, facts, "so its files are lost when a replica is replaced")
    for volume in _volumes(question, facts):
        title = _title(volume)
        checks += [] if volume.locations else [Check(f"{title} is not bound to a node")]
        for one in volume.locations:
            if one.lost_at_ms is not None:
                checks.append(Check(f"{title} lost its data on {one.node_name} {ago(facts, one.lost_at_ms)}", False))
            elif one.node_name in facts.unreachable:
                checks.append(Check(f"{title} is on {one.node_name}, which is unreachable", False))
            else:
                size = "" if one.size_bytes is None else f" and holds {format_bytes(one.size_bytes)}"
                mounts = "".join(f", mounted at {quotable(mount.target)}" for mount in volume.mounts[:1])
                checks.append(Check(f"{title} is on {one.node_name}{size}{mounts}"))
        checks += [*_standby(facts, volume), *(Check(one.text) for one in _volume_backup(facts, volume))]
    if not checks and facts.volumes is not None:
        checks.append(Check(f"There are no volumes on {listed(question.nodes) or 'any node'}"))
    return rule_statements(facts, AlertRule.VOLUME_LOST) + check_statements(facts, checks, "volumes", "orca volume ls")


def replication(question: Question, facts: Facts) -> list[Statement]:
    """Report the members of replicated databases, and the standbys of volumes."""
    found = []
    for service in [one for one in facts.services if question.covers(one.id)]:
        own = [one for one in _volumes(question, facts) if any(mount.service == service.id for mount in one.mounts)]
        checks = [one for volume in own for one in _standby(facts, volume)]
        checks += [one for view in _failover(facts) if service.id in view.services for one in _pool(service, view)]
        if not checks and service.postgres is None and (own or question.services):
            fix = f"; {FAILOVER_SETTING} at the top of its Compose file would" if own else ""
            checks = [Check(f"Orca does not replicate the data of {name_of(service)}{fix}", False)]
        found += postgres(facts, service) + check_statements(facts, checks, "volumes", "orca volume ls")
    return found or check_statements(facts, [Check("Orca replicates no database or volume")], "status", "orca ls")


def postgres(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report whether a replicated database accepts writes and can fail over."""
    view, name = service.postgres, name_of(service)
    if view is None:
        return []
    writes = "accepts writes" if view.accepts_writes else "does not accept writes"
    text = f"{name} has its primary on {facts.node_name(view.primary)}, {writes} and "
    text += "can fail over" if view.can_fail_over else "cannot fail over"
    members = []
    for one in [one for one in view.members if one.node != view.primary]:
        lag = "is not streaming" if one.lag_bytes is None else f"is {format_bytes(one.lag_bytes)} behind"
        members.append(Check(f"The standby of {name} on {one.node_name} {lag}{reason_of(one.problem)}"))
    return check_statements(facts, [Check(text + reason_of(view.problem)), *members], "status", f"orca ps {name}")


def _failover(facts: Facts) -> tuple[FailoverView, ...]:
    return () if facts.volumes is None else failing_over(facts.volumes.failover)


def _pool(service: ServiceView, view: FailoverView) -> Iterator[Check]:
    """Report whether the volumes of a service would fail over with its project."""
    title, following = f"The volumes of {name_of(service)}", [one for one in view.standbys if one.is_following]
    if view.state in {FailoverState.PROTECTED, FailoverState.PARTIAL}:
        standbys = listed([one.node_name for one in following])
        yield Check(f"{title} are on {view.owner_name} and can fail over, with standbys on {standbys}")
    else:
        yield Check(f"{title} cannot fail over at the moment{reason_of(view.change)}", False)
    yield from (Check(f"In project {view.project}, {quotable(text)}", False) for text in view.notices)


def _standby(facts: Facts, volume: VolumeView) -> Iterator[Check]:
    if (one := volume.standby) is not None:
        age = "has no data yet" if one.data_at_ms is None else f"has the data of {ago(facts, one.data_at_ms)}"
        text = f"The standby of {volume.id} on {one.target} {'is stale and ' * one.is_stale}{age}"
        yield Check(text + reason_of(one.failure), not (one.is_stale or one.failure or one.data_at_ms is None))


def secrets(question: Question, facts: Facts) -> list[Statement]:
    """Report when secrets were set, and who uses them."""
    checks = [
        Check(
            f"The secret {one.id} was set by {one.updated_by} {ago(facts, one.updated_at_ms)}, and is used by "
            f"{listed([name_of(user) for user in one.users]) or 'no service'}"
        )
        for one in sorted(facts.secrets, key=lambda one: -one.updated_at_ms)
        if (
            one.id in question.secrets
            if question.secrets
            else not question.services or any(map(question.covers, one.users))
        )
    ]
    last = (
        "Orca does not show the values, and cannot check that they are right" if checks else "No such secret is stored"
    )
    return [
        one for part in (checks, [Check(last)]) for one in check_statements(facts, part, "secrets", "orca secrets ls")
    ]


def _volumes(question: Question, facts: Facts) -> list[VolumeView]:
    return [
        one
        for one in (() if facts.volumes is None else facts.volumes.volumes)
        if (not question.services or any(question.covers(mount.service) for mount in one.mounts))
        and (not question.nodes or question.services or any(at.node_name in question.nodes for at in one.locations))
    ]


def _without_volume(question: Question, facts: Facts, consequence: str) -> list[Check]:
    mounted = {mount.service for one in _volumes(question, facts) for mount in one.mounts}
    named = () if facts.volumes is None else question.services
    return [Check(f"{name_of(one)} has no volume, {consequence}") for one in named if one not in mounted]


def _title(volume: VolumeView) -> str:
    users = listed(list(dict.fromkeys(name_of(owner_of(one.service)) for one in volume.mounts)))
    return f"The volume {quotable(volume.path) or volume.id}{f' of {users}' if users else ''}"


def after_rollback(_question: Question, facts: Facts) -> list[Statement]:
    """Explain what a rollback does to data."""
    text = (
        "A rollback leaves the data in volumes as it is, so it undoes no migration; `orca restore` does that. "
        "The earlier revision sees only the volumes that it mounts. Replaced replicas lose what is not in a volume."
    )
    return check_statements(facts, [Check(text)], "how rollbacks work", "orca rollback --help")
