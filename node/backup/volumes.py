"""Backups of volumes: of what is on this node, while nobody writes to it."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from consensus.state.commands import ConfirmVolume
from node.backup.restore_target import replaced_node, restore_target
from node.backup.restores import Restores
from node.backup.streaming import taken, written
from node.changes import raise_refusal
from node.locks import Log
from node.runtime.base import ExecRequest, ExecSession, LogStream
from node.store.identity import Identity
from orca.errors import ConflictError, NotFoundError
from orca.model.allocation import TERMINAL_PHASES, Allocation, AllocationStatus
from orca.model.backup import BACKUP_FORMAT, VolumeContents
from orca.model.ids import AllocationId, NodeId, ProjectName, display_name
from orca.model.spec import RuntimeKind, ServiceSpec
from orca.model.storage import volumes_of
from orca.sources import Clock
from orca.version import VERSION

if TYPE_CHECKING:
    from orca.backup import Sink

_WORDS_BYTES_MAX: Final = 2_000


class VolumeData(Protocol):
    """The named volumes of one runtime on this node."""

    async def has(self, project: ProjectName, volume: str) -> bool:
        """Whether it is there."""
        ...

    async def fingerprint(self, project: ProjectName, volume: str) -> str:
        """The identity of the engine or directory that holds the volume; empty if it is missing."""
        ...

    async def create(self, project: ProjectName, volume: str) -> None:
        """Create the volume unless it exists."""
        ...

    def read(self, project: ProjectName, volume: str) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """A tar of its files, below `volume/`."""
        ...

    async def write(self, project: ProjectName, volume: str, pieces: AsyncIterator[bytes], *, overwrite: bool) -> None:
        """Put the files of a packed tar into it, and nothing else. Raises ConflictError where others would be lost."""
        ...


class VolumeDesk:
    """The volumes of the cluster: where each is, and what is in those of this node."""

    def __init__(
        self,
        identity: Identity,
        clock: Clock,
        replica: Log,
        statuses: Callable[[], Mapping[AllocationId, AllocationStatus]],
        open_exec: Callable[[AllocationId, ExecRequest], AbstractAsyncContextManager[ExecSession]],
        volumes: Mapping[RuntimeKind, VolumeData],
        binds: VolumeData | None = None,
    ) -> None:
        self._cluster, self._node = identity.cluster, identity.node
        self._name = identity.name
        self._clock = clock
        self._replica = replica
        self._statuses = statuses
        self._open_exec = open_exec
        self._volumes = volumes
        self._binds = binds
        self.restores = Restores()

    def home(self, project: ProjectName, volume: str, on: str | None) -> NodeId:
        """The node that has it; that called `on` where several have one of that name.

        Raises NotFoundError for one that no service wrote to, ConflictError when several nodes have it.
        """
        state = self._replica.state
        record = state.volumes.get(f"{project}/{volume}")
        homes = [] if record is None else [home.node for home in record.homes]
        homes += [
            one.node for one in state.allocations.values() if _mounts(state.spec_of(one), project, volume, one.slot)
        ]
        names = {node: state.nodes[node].name for node in sorted(set(homes)) if node in state.nodes}
        if not names and record is not None and record.lost:
            raise NotFoundError(
                f"volume {volume} was lost with its node", hint="`orca backup restore FILE` restores it"
            )
        if not names:
            known = sorted(one.partition("/")[2] for one in state.volumes if one.startswith(f"{project}/"))
            raise NotFoundError(
                f"no service of project {project} has a volume {volume[:80]!r}; there are: {', '.join(known) or 'none'}"
            )
        found = [node for node, name in names.items() if on in {None, name, str(node)}]
        if not found:
            raise NotFoundError(
                f"volume {volume} is not on {on}; it is on {', '.join(names.values())}",
                hint="if that node is gone for good, remove it first with `orca nodes rm NODE --force`",
            )
        if len(found) > 1:
            several = ", ".join(names.values())
            raise ConflictError(f"each of {several} has a volume {volume} of its own", hint="`--on NODE` says which")
        return found[0]

    def restore_target(self, project: ProjectName, volume: str, on: str | None) -> NodeId:
        """The node to restore to: any node for a lost volume, else its `home`."""
        state = self._replica.state
        record = state.volumes.get(f"{project}/{volume}")
        if record is None or not record.lost:
            return self.home(project, volume, on)
        return restore_target(state, record, on, self._node)

    def host_path(self, project: ProjectName, volume: str) -> str:
        """The source of a bind mount; empty for any other volume."""
        record = self._replica.state.volumes.get(f"{project}/{volume}")
        return "" if record is None else record.path

    async def save(
        self, project: ProjectName, volume: str, *, is_live: bool, before: str
    ) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Its files, sealed for the recovery key; `before` is run in a copy that has it, by a shell.

        Raises ConflictError while copies may write to it (not with `is_live` or `before`), and when there is no key.
        """
        state = self._replica.state
        if not state.settings.backup_recipient:
            raise ConflictError(
                "this cluster has no recovery key yet, so nobody could open a backup",
                hint="`orca backup key --new` makes one and shows it; keep it away from these computers",
            )
        data = await self._data(project, volume)
        self.restores.check_free(project, volume)
        writers = self._writers(project, volume)
        if before:
            await self._run(before, volume, writers)
        elif writers and not is_live:
            raise ConflictError(
                f"{_names(writers)} may write to volume {volume} while it is read, and what was read would not fit "
                "together",
                hint=f"`orca stop {display_name(writers[0].service)}` first; or --before COMMAND, which writes what "
                "you need into the volume; or --live, where files are never changed in place",
            )
        about = VolumeContents(
            format=BACKUP_FORMAT,
            release=VERSION,
            cluster=self._cluster,
            volume=f"{project}/{volume}",
            node=self._name,
            made_at_ms=self._clock.wall(),
        )
        return _sealed(
            data.read(project, self.host_path(project, volume) or volume), state.settings.backup_recipient, about
        )

    async def restore(
        self, project: ProjectName, volume: str, pieces: AsyncIterator[bytes], *, overwrite: bool
    ) -> None:
        """Put the files of a backup into it; a copy that is placed meanwhile starts afterwards.

        Raises ConflictError while copies or another restore have it, or files would be lost.
        """
        record = self._replica.state.volumes.get(f"{project}/{volume}")
        replaces = None if record is None else replaced_node(record, self._node)
        source = self.host_path(project, volume) or volume
        data = await self._data(project, volume, may_be_missing=record is not None)
        users = self._users(project, volume)
        if users:
            raise ConflictError(
                f"{_names(users)} has volume {volume}", hint=f"`orca stop {display_name(users[0].service)}` first"
            )
        with self.restores.holding(project, volume):
            if not await data.has(project, source):
                await data.create(project, source)
            await data.write(project, source, pieces, overwrite=overwrite)
            if record is not None and replaces is not None:
                fingerprint = await data.fingerprint(project, source)
                command = ConfirmVolume(
                    at_ms=self._clock.wall(),
                    volume=record.id,
                    node=self._node,
                    fingerprint=fingerprint,
                    replaces=replaces,
                )
                raise_refusal(await self._replica.propose(command))

    async def _data(self, project: ProjectName, volume: str, *, may_be_missing: bool = False) -> VolumeData:
        """That of the runtime that has it; where both have one of that name, that of the services that use it."""
        if self.host_path(project, volume):
            if self._binds is None:
                raise ConflictError(f"backups of bind mounts need Docker, which is disabled on {self._name}")
            return self._binds
        specs = (one.spec for one in self._replica.state.services.values())
        used = [
            spec.runtime
            for spec in specs
            if any(_mounts(spec, project, volume, slot) for slot in range(max(1, spec.replicas)))
        ]
        usable = [self._volumes[kind] for kind in used if kind in self._volumes]
        if may_be_missing and usable:
            return usable[0]
        for data in (*usable, *self._volumes.values()):
            if await data.has(project, volume):
                return data
        raise NotFoundError(
            f"there is no volume {volume} of project {project} on this node (any more)",
            hint="a volume can be restored to a node that has the runtime of a deployed service that mounts it",
        )

    def _users(self, project: ProjectName, volume: str) -> list[Allocation]:
        """The copies on this node that have it and have not ended."""
        state, statuses = self._replica.state, self._statuses()
        return [
            one
            for one in state.copies.of_node(self._node).values()
            if _mounts(state.spec_of(one), project, volume, one.slot)
            and not (one.id in statuses and statuses[one.id].phase in TERMINAL_PHASES)
        ]

    def _writers(self, project: ProjectName, volume: str) -> list[Allocation]:
        state = self._replica.state
        return [
            one
            for one in self._users(project, volume)
            if _mounts(state.spec_of(one), project, volume, one.slot, to_write=True)
        ]

    async def _run(self, command: str, volume: str, writers: list[Allocation]) -> None:
        if not writers:
            raise ConflictError(f"no copy runs that has volume {volume}, so {command[:80]!r} cannot be run in one")
        said = b""
        async with self._open_exec(writers[0].id, ExecRequest(command=("sh", "-c", command))) as session:
            while (piece := await session.receive()) is not None:
                if piece[0] is LogStream.STDERR:
                    said = (said + piece[1])[-_WORDS_BYTES_MAX:]
            code = await session.exit_code()
        if code:
            last = said.decode(errors="replace").strip().rpartition("\n")[2]
            raise ConflictError(
                f"no backup was made: {command[:80]!r} ended with exit code {code} in {_names(writers[:1])}: "
                f"{last or 'it said nothing'}"
            )


@asynccontextmanager
async def _sealed(
    files: AbstractAsyncContextManager[AsyncIterator[bytes]], recipient: str, about: VolumeContents
) -> AsyncGenerator[AsyncIterator[bytes], None]:
    async with files as tar, written(partial(_write, recipient, about, tar)) as pieces:
        yield pieces


def _write(recipient: str, about: VolumeContents, tar: AsyncIterator[bytes], sink: "Sink") -> None:
    from orca.backup import write_volume

    write_volume(sink, recipient, about, taken(tar))


def _mounts(spec: ServiceSpec, project: ProjectName, volume: str, slot: int, *, to_write: bool = False) -> bool:
    return spec.project == project and any(
        one.name == volume and not (to_write and one.mount.read_only) for one in volumes_of(spec, slot)
    )


def _names(copies: list[Allocation]) -> str:
    return ", ".join(f"{display_name(one.service)}.{one.slot + 1}" for one in copies)
