"""Deploy locks, which block other users' deploys to a project."""

from typing import Final

from consensus.state.commands.deploy_locks import AcquireLock, ReleaseLock
from consensus.state.handlers.deploys.locks import held_lock
from consensus.state.records.projects import LockRecord
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.errors import InvalidRequestError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.locks import LockRequest, LocksReply
from orca.model.ids import ProjectName, RequestId
from orca.model.services.locks_and_leases import LockView
from orca.model.units import WallMs

TTL_S_MAX: Final = 30 * 86_400.0


class Locks:
    """Acquires, releases and lists deploy locks."""

    def __init__(self, proposer: Proposer, reader: StateReader) -> None:
        self._proposer = proposer
        self._reader = reader

    def list(self) -> LocksReply:
        """Return the held locks, sorted by project."""
        state, now_ms = self._proposer.state, self._proposer.clock.wall()
        found = (held_lock(state, project, now_ms) for project in sorted(state.locks))
        return LocksReply(
            observation=self._reader.observation(), locks=tuple(_view(one) for one in found if one is not None)
        )

    async def acquire(self, request: LockRequest, *, by: Author) -> LocksReply:
        """Lock projects against deploys that lack the lock ID. Raises ConflictError if one is already locked."""
        stamp = self._proposer.stamp(by, request.request_id)
        ttl_s, now_ms = request.ttl_s, stamp["at_ms"]
        if ttl_s is not None and not 0 < ttl_s <= TTL_S_MAX:
            raise InvalidRequestError(f"invalid lock duration {ttl_s:g}s: must be above 0 and at most {TTL_S_MAX:g}s")
        command = AcquireLock(
            **stamp,
            projects=tuple(sorted(set(request.projects))),
            note=request.note,
            expires_at_ms=None if ttl_s is None else WallMs(now_ms + max(1, round(ttl_s * 1000))),
        )
        await self._proposer.commit(command)
        locks = tuple(
            LockView(
                id=command.request_id,
                project=project,
                holder=by.actor,
                origin=by.origin,
                since_ms=now_ms,
                note=request.note,
                expires_at_ms=command.expires_at_ms,
            )
            for project in command.projects
        )
        return LocksReply(observation=self._reader.observation(), locks=locks)

    async def release(self, project: ProjectName, lock: str, request_id: RequestId | None, *, by: Author) -> LocksReply:
        """Unlock `project`. Raises NotFoundError, or ConflictError if `lock` is not the held lock."""
        held = self._proposer.state.locks.get(project)
        command = ReleaseLock(
            **self._proposer.stamp(by, request_id),
            project=project,
            lock=lock,
        )
        await self._proposer.commit(command)
        # A lagging node may not have seen the lock.
        return LocksReply(observation=self._reader.observation(), locks=() if held is None else (_view(held),))


def _view(lock: LockRecord) -> LockView:
    return LockView(
        id=lock.id,
        project=lock.project,
        holder=lock.holder,
        since_ms=lock.since_ms,
        origin=lock.origin,
        note=lock.note,
        expires_at_ms=lock.expires_at_ms,
    )
