"""Order overlapping deploys: the one that started later wins.

A deploy takes a ticket, a log index, before it builds anything. When it commits, it marks its services, its secrets and
the projects that it prunes with that ticket, even if it changes nothing. It is rejected if one of them has a later
mark. A rollback, stop or removal, and a deploy without a ticket, start at their own log index.

Taking a ticket blocks nobody, so a deploy that fails or is abandoned before it commits has no effect on others.
"""

from collections.abc import Iterable
from typing import Final

from consensus.state.cluster import TRIM_BATCH, ClusterState
from consensus.state.commands.base import Change
from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR
from consensus.state.records.projects import DeployMark
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ProjectName, SecretId, display_name
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec

DEPLOY_MARKS_KEPT: Final = 20_000
_EVERYTHING: Final = "the cluster"
"""The subject that inherits the latest of the marks that were dropped."""


def subjects_of(
    specs: Iterable[ServiceSpec], projects: Iterable[ProjectName] = (), secrets: Iterable[SecretId] = ()
) -> list[str]:
    """Return the keys of the marks for these. Runs have none."""
    return [
        *(f"service {display_name(spec.id)}" for spec in specs if not is_run(spec)),
        *(f"project {project}" for project in projects),
        *(f"secret {secret}" for secret in secrets),
    ]


def order_conflict(state: ClusterState, ticket: int, subjects: Iterable[str]) -> str:
    """Return why the deploy with `ticket` is superseded, or an empty string."""
    for subject in (*subjects, _EVERYTHING) if ticket else ():
        mark = state.deploy_marks.get(subject)
        if mark is not None and mark.ticket > ticket:
            by = f" by {mark.actor}" if mark.actor else ""
            return (
                f"this deploy was superseded by a {mark.action} of {subject}{by} that started later; nothing was "
                "changed. To replace that change, deploy again"
            )
    return ""


def set_marks(state: ClusterState, ticket: int, subjects: Iterable[str], action: str, command: Change) -> None:
    """Supersede the deploys of `subjects` that started before `ticket`."""
    # An automatic remediation must not reject the fix that someone is building.
    if state.schema < SchemaChange.DEPLOY_ORDER or command.actor == REMEDIATION_ACTOR:
        return
    marks, mark = state.deploy_marks, DeployMark(ticket=ticket, action=action, actor=command.actor)
    for subject in subjects:
        if marks.get(subject, mark).ticket <= ticket:
            marks[subject] = mark
    if len(marks) >= DEPLOY_MARKS_KEPT + TRIM_BATCH:
        oldest = sorted(marks, key=lambda subject: marks[subject].ticket)[:-DEPLOY_MARKS_KEPT]
        marks[_EVERYTHING] = DeployMark(ticket=max(marks.pop(subject).ticket for subject in oldest), action="change")
