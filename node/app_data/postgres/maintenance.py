"""Choose the repairs that keep a member fit to take over. No I/O."""

import math
from collections.abc import Iterator
from typing import Final

from consensus.postgres.group import GroupPhase, PostgresGroup
from node.app_data.postgres.protocol import Action, Chore, Observation
from node.app_data.postgres.server_health import RECOVERED_BYTES
from orca.model.postgres import PostgresReport

RESERVE_BYTES: Final = 64 * 1024 * 1024
"""Lets a member with a full disk follow a new primary, or commit until a standby takes over."""
REPEAT_S: Final = 2.0
ROLE_GRACE_S: Final = 1.0
"""The restore of a dump drops the role and creates it a moment later, which fails if it exists again."""


class Maintenance:
    """Repeats a chore for as long as it is needed."""

    def __init__(self) -> None:
        self._started_at: dict[Chore, float] = {}
        self._role_broken_since: float | None = None

    def chores(
        self, group: PostgresGroup, seen: Observation, source: PostgresReport | None, now: float, *, is_disk_full: bool
    ) -> list[Chore]:
        """Return the chores to start. `source` is the report of the primary that a standby can reach."""
        if seen.server is not None and not seen.server.is_role_broken:
            self._role_broken_since = None
        elif seen.server is not None and self._role_broken_since is None:
            self._role_broken_since = now
        needed = [*self._server_chores(seen, now), *_file_chores(group, seen, source, is_disk_full=is_disk_full)]
        due = [chore for chore in needed if now - self._started_at.get(chore, -math.inf) >= REPEAT_S]
        self._started_at |= dict.fromkeys(due, now)
        return due

    def _server_chores(self, seen: Observation, now: float) -> Iterator[Chore]:
        if (server := seen.server) is None:
            return
        since = self._role_broken_since
        if not server.in_recovery and since is not None and now - since >= ROLE_GRACE_S:
            yield Chore.REPAIR_ROLE
        # No client can reach the slots of a former primary, so they would keep WAL forever.
        if server.is_streaming and server.slots:
            yield Chore.DROP_SLOTS


def has_other_configuration(seen: Observation, source: PostgresReport | None) -> bool:
    """Return whether a standby's configuration files are known to differ from the primary's."""
    if source is None or seen.files is None or not seen.copy or not seen.is_standby_data:
        return False
    return source.configuration not in {"", seen.files.configuration}


def _file_chores(
    group: PostgresGroup, seen: Observation, source: PostgresReport | None, *, is_disk_full: bool
) -> Iterator[Chore]:
    # A new volume belongs to the image's user, but the service may name another.
    if seen.running is None and not seen.copy and not seen.data_major:
        yield Chore.OWN_DIRECTORY
    if seen.running in {None, Action.START} and has_other_configuration(seen, source):
        yield Chore.COPY_CONFIGURATION
    if (files := seen.files) is None:
        return
    # Whatever filled the disk would take the reserve too, so a standby keeps it for as long as it streams.
    is_following = seen.server is not None and seen.server.is_streaming and group.phase is GroupPhase.SERVING
    if files.has_reserve and is_disk_full and not is_following:
        yield Chore.RELEASE_SPACE
    if not files.has_reserve and seen.server is not None and files.free_bytes >= RECOVERED_BYTES + RESERVE_BYTES:
        yield Chore.RESERVE_SPACE
