"""Read the audit log from the replicated state."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable

import trio

from consensus.state.cluster import AuditRecord, ClusterState
from node.core.state.proposer import Log
from orca.model.access.api_tokens_and_audit import AuditView
from orca.model.ids import LogIndex
from orca.model.nodes.facts import NodeFacts
from orca.model.units import WallMs

SCAN_BATCH = 1_000
"""Audit records scanned between checkpoints, which takes about a millisecond."""
_ACTOR = re.compile(r"^unix:\d+")


class AuditLog:
    """Pages of applied changes and rejected requests. `nodes` returns the facts of the live nodes."""

    def __init__(self, log: Log, nodes: Callable[[], Iterable[NodeFacts]] = tuple) -> None:
        self._log = log
        self._nodes = nodes

    async def page(
        self,
        *,
        limit: int,
        before: LogIndex | None = None,
        since_ms: WallMs | None = None,
        actor: str | None = None,
        subject: str | None = None,
        action: str | None = None,
    ) -> tuple[AuditView, ...]:
        """Return the newest `limit` changes and rejections below index `before`, oldest first.

        The filters are substrings, of what is stored or of the name that is shown for it. `since_ms` is inclusive.
        """
        state = self._log.state
        tables = sorted([*state.audit.items(), *state.refusals.items()], reverse=True, key=lambda item: item[0])
        actors = _actor_names(self._nodes())
        subjects = _subject_names(state)
        found: list[AuditView] = []
        for number, (index, record) in enumerate(tables, start=1):
            if number % SCAN_BATCH == 0:
                await trio.lowlevel.checkpoint()
            if (before is not None and index >= before) or (since_ms is not None and record.at_ms < since_ms):
                continue

            actor_name = _ACTOR.sub(lambda match: actors.get(match[0], match[0]), record.actor) or "anonymous"
            subject_name = subjects.get(record.subject, record.subject)
            if (
                _has(actor, record.actor, actor_name)
                and _has(subject, record.subject, subject_name)
                and _has(action, record.action, record.result)
            ):
                found.append(_audit_view(record, actor_name, subject_name))
                if len(found) == limit:
                    break
        return tuple(reversed(found))


def _has(wanted: str | None, *texts: str) -> bool:
    return wanted is None or any(wanted in text for text in texts)


def _actor_names(nodes: Iterable[NodeFacts]) -> dict[str, str]:
    """Return the name of each `unix:UID` on which the nodes agree."""
    owners: defaultdict[str, set[str]] = defaultdict(set)
    for facts in nodes:
        owners[f"unix:{facts.owner_uid}"].add(facts.owner_name)
    agreed = {actor: min(names) for actor, names in owners.items() if len(names) == 1 and "" not in names}
    return agreed | {"unix:0": "root"}


def _subject_names(state: ClusterState) -> dict[str, str]:
    """Return the text to show for each subject that is only an ID."""
    names: dict[str, str] = {node: record.name for node, record in state.revoked.items()}
    names |= {node: record.name for node, record in state.nodes.items()}
    for token in state.api_tokens.values():
        # A denied request has only the ID from its path.
        names[token.id] = names[f"token {token.id}"] = f"token {token.name} ({token.id})"
    return names


def _audit_view(record: AuditRecord, actor_name: str, subject_name: str) -> AuditView:
    return AuditView(
        index=record.index,
        at_ms=record.at_ms,
        actor=record.actor,
        origin=record.origin,
        action=record.action,
        subject=record.subject,
        result=record.result,
        message=record.message,
        count=record.count,
        actor_name=actor_name,
        subject_name=subject_name,
    )
