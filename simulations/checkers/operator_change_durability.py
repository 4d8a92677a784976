"""Check that changes acknowledged to an operator are never lost."""

from collections.abc import Iterable, Iterator

from consensus.state.cluster import REQUESTS_KEPT, ClusterState
from consensus.state.commands import PutServices, ScaleService
from orca.model.deploys.requests import ChangeAction
from simulations.nodes.operator_base import SubmittedCommand

NAME = "acknowledged"


def find_lost_changes(asked: Iterable[SubmittedCommand], state: ClusterState) -> Iterator[str]:
    """Describe each acknowledged change that is missing from `state`.

    Every change to a service creates a numbered revision, so a later change cannot hide a lost one.
    """
    answered = [one for one in asked if one.is_done]
    removed = {
        change.service
        for one in answered
        if one.outcome is not None
        for change in one.outcome.changes
        if change.action is ChangeAction.REMOVE
    }
    for one in answered:
        if one.outcome is None:
            continue
        request = getattr(one.command, "request_id", None)
        if request not in state.requests and len(state.requests) < REQUESTS_KEPT:
            yield f"{type(one.command).__name__} {request} was acknowledged but never applied"
        for change in one.outcome.changes:
            if change.service in removed:
                continue
            record = state.services.get(change.service)
            if record is None or record.current.revision < change.revision:
                now = "not there" if record is None else f"at revision {record.current.revision}"
                yield f"{change.service} was acknowledged at revision {change.revision} and is {now}"
                continue
            kept = record.find(change.revision)
            if kept is None:
                continue
            if isinstance(one.command, PutServices):
                entry = next(entry for entry in one.command.entries if entry.spec.id == change.service)
                if kept.template.partition("+")[0] != entry.template and change.action.value != "nothing":
                    yield f"{change.service} has another template at revision {change.revision} than was acknowledged"
            elif isinstance(one.command, ScaleService) and kept.spec.replicas != one.command.replicas:
                yield f"{change.service} wants {kept.spec.replicas} replicas at revision {change.revision}"
