"""Back up and restore this node's volumes."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

import trio

from consensus.state.commands import ConfirmVolume
from consensus.state.commands.volumes import RecordVolumeBackup
from consensus.state.queries.backups import lost_volume_command, primary_of
from consensus.state.queries.replicated_data.lookup import failover_group_of
from consensus.state.queries.volume_transfers import BEFORE_SWITCH, active_moves, barred_nodes
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.links import removal_conflict
from consensus.state.queries.volumes.locations import describe_replacement, has_moved_away, must_have_files
from consensus.state.queries.volumes.writers import engine_name_of
from consensus.state.records.volumes import VolumeRecord
from node.app_data.backups.omissions import listed
from node.app_data.backups.reader_factory import Exec, PreparedVolume, ReaderFactory
from node.app_data.backups.replicated_restore import ReplicatedRestore
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.backups.restore_target import (
    check_creatable,
    check_pooled_target,
    named_node,
    replaced_node,
    restore_target,
)
from node.app_data.backups.snapshots.driver import Snapshots
from node.app_data.backups.tar_streams import is_empty_tar
from node.app_data.backups.thread_streams import iterate_in_thread, stream_from_thread
from node.app_data.backups.volume_reader import VolumeReader
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.core.secrets.credential_masking import KnownValues
from node.core.state.proposer import Log, raise_if_rejected
from node.runtime.interface import ExecRequest, LogStream
from node.runtime.volume_identity import Fingerprint, is_same_volume
from node.runtime.volume_place import VolumePlace
from node.store.node_identity import Identity
from orca.errors import ConflictError, NotFoundError, OrcaError
from orca.model.backups.views import BACKUP_FORMAT, VolumeContents
from orca.model.ids import AllocationId, NodeId, ProjectName, display_name
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, AllocationStatus
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import volumes_of, written_volumes
from orca.timing.clock_rng_ids import Clock
from orca.version import VERSION

if TYPE_CHECKING:
    from orca.backups.encryption import Sink

_STDERR_BYTES_MAX: Final = 2_000
RECORD_TIMEOUT_S: Final = 2.0


class VolumeData(Protocol):
    """The named volumes of one runtime on this node."""

    async def has(self, project: ProjectName, volume: str) -> bool:
        """Return whether the volume exists."""
        ...

    async def fingerprint(self, project: ProjectName, volume: str) -> str:
        """Return the volume's `Fingerprint` in its stored form; empty if it is missing."""
        ...

    async def create(self, project: ProjectName, volume: str) -> None:
        """Create the volume unless it exists."""
        ...

    async def locate(self, project: ProjectName, volume: str) -> VolumePlace:
        """Return where the volume's files are."""
        ...

    def read(self, project: ProjectName, volume: str) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Stream the volume as a tar archive with its files under `volume/`."""
        ...

    async def write(self, project: ProjectName, volume: str, pieces: AsyncIterator[bytes], *, overwrite: bool) -> None:
        """Replace the contents with a compressed tar archive. Raises ConflictError if files would be lost."""
        ...


class VolumeBackups:
    """Locates volumes in the cluster, and backs up and restores those on this node."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        identity: Identity,
        clock: Clock,
        replica: Log,
        statuses: Callable[[], Mapping[AllocationId, AllocationStatus]],
        open_exec: Exec,
        volumes: Mapping[RuntimeKind, VolumeData],
        binds: VolumeData | None = None,
        *,
        credentials: SpecCredentials | None = None,
        snapshots: Snapshots | None = None,
    ) -> None:
        self._credentials = credentials
        self._readers = ReaderFactory(open_exec, snapshots or Snapshots(clock))
        self._cluster, self._node = identity.cluster, identity.node
        self._name = identity.name
        self._clock = clock
        self._replica = replica
        self._statuses = statuses
        self._open_exec = open_exec
        self._volumes = volumes
        self._binds = binds
        self.restores = RestoreLocks()

    def home(self, project: ProjectName, volume: str, on: str | None) -> NodeId:
        """Return the node that has the volume; `on` selects one if several have a volume of that name.

        Raises NotFoundError if no service has written to it, ConflictError if the node is ambiguous.
        """
        state = self._replica.state
        record = state.volumes.get(f"{project}/{volume}")
        homes = [] if record is None else [home.node for home in record.homes]
        homes += [
            one.node
            for one in state.allocations.values()
            if _mounts(state.spec_of(one), project, volume, one.slot)
            and not has_moved_away(state, one, f"{project}/{volume}")
        ]
        if on is None and (primary := primary_of(state, f"{project}/{volume}")) is not None:
            homes = [primary]
        if record is not None and not homes:  # restored, and not used since
            homes = [one.node for one in record.locations if one.fingerprint]
        names = {node: state.nodes[node].name for node in sorted(set(homes)) if node in state.nodes}
        if not names and record is not None and record.lost:
            command = lost_volume_command(state, record.id)
            raise NotFoundError(f"volume {volume} was lost with its node", hint=f"restore it with `{command}`")
        if not names:
            known = sorted(one.partition("/")[2] for one in state.volumes if one.startswith(f"{project}/"))
            raise NotFoundError(
                f"volume {volume[:80]!r} not found in project {project}; available volumes: "
                f"{', '.join(known) or 'none'}"
            )
        found = [node for node, name in names.items() if on in {None, name, str(node)}]
        if not found:
            raise NotFoundError(
                f"volume {volume} is not on {on}; it is on {', '.join(names.values())}",
                hint="if that node is permanently gone, remove it first with `orca nodes rm NODE --force`",
            )
        if len(found) > 1:
            several = ", ".join(names.values())
            raise ConflictError(
                f"volume {volume} exists on several nodes: {several}", hint="choose one with `--on NODE`"
            )
        return found[0]

    def restore_target(self, project: ProjectName, volume: str, on: str | None, create: str | None = None) -> NodeId:
        """Return the node to restore to: any node for a lost volume or one to `create`, else its `home`."""
        state = self._replica.state
        record = state.volumes.get(f"{project}/{volume}")
        if create is not None and self._is_unknown(project, volume):
            check_creatable(project, volume, create)
            return self._node if on is None else named_node(state, on)
        if record is None or not record.lost or (on is None and primary_of(state, record.id) in state.nodes):
            return self.home(project, volume, on)
        return restore_target(state, record, on, self._node)

    def host_path(self, project: ProjectName, volume: str, create: str | None = None) -> str:
        """Return the source of a bind mount; empty for any other volume."""
        record = self._replica.state.volumes.get(f"{project}/{volume}")
        if record is None and create is not None and create.startswith("/") and self._is_unknown(project, volume):
            return create
        return "" if record is None else record.path

    def _is_unknown(self, project: ProjectName, volume: str) -> bool:
        """Return whether no node is known to have, or to have lost, the volume, and no replica mounts it."""
        state = self._replica.state
        record = state.volumes.get(f"{project}/{volume}")
        if record is not None and (record.homes or record.lost or any(one.fingerprint for one in record.locations)):
            return False
        is_mounted = any(_mounts(state.spec_of(one), project, volume, one.slot) for one in state.allocations.values())
        return not is_mounted

    @asynccontextmanager
    async def save(
        self,
        project: ProjectName,
        volume: str,
        *,
        is_live: bool,
        before: str,
        report_omissions: Callable[[Sequence[str]], object] = len,
    ) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the volume, encrypted to the recovery key. The shell command `before` first runs in a replica.

        Raises ConflictError without a recovery key, if it is not the recorded volume, or if no consistent copy can be
        made (see `SnapshotReader`).
        """
        recipient = self._replica.state.settings.backup_recipient
        if not recipient:
            raise ConflictError(
                "cannot create a backup: the cluster has no recovery key",
                hint="create one with `orca backup key --new` and store it outside the cluster",
            )
        prepared = await self._prepare(project, volume, before, is_vouching=is_live, has_run=set())
        reader = (await self._open_readers([prepared]))[prepared.id]
        with closing(reader):
            files, omissions = reader.open(), [*reader.omissions, *self._other_volumes(prepared)]
            report_omissions(omissions)
            about = VolumeContents(
                format=BACKUP_FORMAT,
                release=VERSION,
                cluster=self._cluster,
                volume=prepared.id,
                node=self._name,
                made_at_ms=self._clock.wall(),
                storage=reader.storage,
                omissions=tuple(omissions),
            )
            async with self._encrypted(files, recipient, about) as chunks:
                yield chunks

    def _other_volumes(self, prepared: PreparedVolume) -> list[str]:
        written = {volume.id for writer, spec in prepared.writers for volume in written_volumes(spec, writer.slot)}
        others = sorted(written - {prepared.id})
        return [f"the other volumes of its services: {listed(others)}"] if others else []

    async def unattended_readers(self, volume: str, companions: Sequence[str]) -> dict[str, VolumeReader]:
        """Prepare to read a volume as its services ask, and those of `companions` that share its instant.

        The caller closes the readers. Raises ConflictError unless this node has the volume's data.
        """
        has_run = set[tuple[AllocationId, str]]()
        prepared = [await self._prepare_unattended(volume, has_run)]
        for companion in companions if prepared[0].base_backup is None else ():
            with suppress(OrcaError):  # its own request reports that
                prepared.append(await self._prepare_unattended(companion, has_run))
        return await self._open_readers(prepared)

    async def check_current(self, volume: str) -> None:
        """Raise OrcaError if another node may have taken over a volume in the pool."""
        await self._readers.snapshots.check_current(volume)

    async def _prepare_unattended(self, volume_id: str, has_run: set[tuple[AllocationId, str]]) -> PreparedVolume:
        state, (project_name, _, volume) = self._replica.state, volume_id.partition("/")
        record, project = state.volumes.get(volume_id), ProjectName(project_name)
        if (
            record is None
            or not record.fingerprint(self._node)
            or primary_of(state, record.id) not in {None, self._node}
        ):
            raise ConflictError(f"it is no longer on {self._name}")
        setting = next(filter(None, (state.spec_of(one).backup for one in self._writers(project, volume))), None)
        before = setting.before if setting else ""
        return await self._prepare(project, volume, before, is_vouching=setting is not None, has_run=has_run)

    async def _prepare(
        self,
        project: ProjectName,
        volume: str,
        before: str,
        *,
        is_vouching: bool,
        has_run: set[tuple[AllocationId, str]],
    ) -> PreparedVolume:
        """`has_run` collects the `before` commands, so that one runs only once for several volumes."""
        data, state = await self._data(project, volume), self._replica.state
        self.restores.check_free(project, volume)
        await self.check_current(f"{project}/{volume}")
        await self._check_identity(data, project, volume)
        writers = self._writers(project, volume)
        if before and not (writers and (writers[0].id, before) in has_run):
            await self._run(project, before, volume, writers)
            has_run.add((writers[0].id, before))
        path = self.host_path(project, volume)
        mounts = (
            mount
            for record in state.services.values()
            for mount in volumes_of(record.spec, writers[0].slot if writers else 0)
        )
        prepared = PreparedVolume(
            id=f"{project}/{volume}",
            storage=path or next(kind.value for kind, one in self._volumes.items() if one is data),
            place=await data.locate(project, path or volume),
            read=partial(self._read, data, project, volume),
            check_identity=partial(self._check_identity, data, project, volume),
            writers=[(writer, state.spec_of(writer)) for writer in writers],
            targets={mounted.mount.target for mounted in mounts if mounted.id == f"{project}/{volume}"},
            is_vouching=is_vouching,
            has_dump=bool(before),
        )
        return await self._readers.find_servers(prepared)

    async def _open_readers(self, prepared: Sequence[PreparedVolume]) -> dict[str, VolumeReader]:
        state = self._replica.state
        # A pause of its primary would look like a hang, and start a failover.
        replicated = {
            one.id
            for one in state.allocation_table.of_node(self._node).values()
            if state.spec_of(one).postgres is not None
        }
        return await self._readers.open(prepared, replicated)

    async def has_files(self, project: ProjectName, volume: str) -> bool:
        """Return whether the volume exists on this node and is not empty."""
        data, source = await self._data(project, volume, may_be_missing=True), self.host_path(project, volume) or volume
        if not await data.has(project, source):
            return False
        async with data.read(project, source) as tar:
            return not await is_empty_tar(tar)

    async def create_empty(self, project: ProjectName, volume: str, storage: str) -> None:
        """Create a volume for a restore of the cluster. Raises ConflictError if it already has files."""
        data = await self._data(project, volume, may_be_missing=True, create=storage)
        source = self.host_path(project, volume, storage) or volume
        await data.create(project, source)
        async with data.read(project, source) as tar:
            is_empty = await is_empty_tar(tar)
        if not is_empty:
            raise ConflictError(
                f"{self._name} already has files in {source}; move them away, or replace them with "
                f"`orca backup restore --volume {project}/{volume} --on {self._name} --overwrite`"
            )

    @asynccontextmanager
    async def _read(self, data: VolumeData, project: ProjectName, volume: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        async with data.read(project, self.host_path(project, volume) or volume) as tar:
            await self._check_identity(data, project, volume)  # Docker creates a volume that vanished meanwhile
            yield tar

    async def _check_identity(self, data: VolumeData, project: ProjectName, volume: str) -> None:
        """A backup of an empty replacement would in time push out the good ones."""
        state = self._replica.state
        record = state.volumes.get(f"{project}/{volume}")
        if record is not None and (known := record.fingerprint(self._node)):
            found = await data.fingerprint(project, record.path or volume)
            is_emptied = Fingerprint.parse(found).is_empty and must_have_files(state, record.id, self._node)
            if is_emptied or not is_same_volume(known, found):
                raise ConflictError(f"on {self._name}: {describe_replacement(state, record.id, self._node)}")

    @asynccontextmanager
    async def _encrypted(
        self, files: AbstractAsyncContextManager[AsyncIterator[bytes]], recipient: str, about: VolumeContents
    ) -> AsyncGenerator[AsyncIterator[bytes]]:
        async with (
            files as tar,
            stream_from_thread(partial(_write, recipient, about, tar)) as pieces,
            aclosing(self._recorded(pieces, about)) as recorded,
        ):
            yield recorded

    async def _recorded(self, pieces: AsyncIterator[bytes], about: VolumeContents) -> AsyncGenerator[bytes]:
        async for piece in pieces:
            yield piece
        with trio.move_on_after(RECORD_TIMEOUT_S), suppress(OrcaError):  # a backup needs no quorum
            await self._replica.propose(RecordVolumeBackup(at_ms=about.made_at_ms, volume=about.volume))

    async def restore(
        self,
        project: ProjectName,
        volume: str,
        pieces: AsyncIterator[bytes],
        *,
        overwrite: bool,
        create: str | None = None,
        old_node: NodeId | None = None,
    ) -> None:
        """Restore a backup into the volume. Replicas placed in the meantime wait for it.

        `create` is the backup's `storage`, for a volume that is gone and that no service mounts. In a restored
        cluster, `old_node` is the node whose data this is.
        Raises ConflictError if a replica or another restore uses the volume, or if files would be lost.
        """
        record = self._replica.state.volumes.get(f"{project}/{volume}")
        replaces = None if record is None else replaced_node(record, self._node)
        if old_node is not None and record is not None and record.homes:
            if old_node not in record.lost:
                raise ConflictError(f"volume {volume} is no longer lost")
            replaces = old_node
        replicated = ReplicatedRestore(self._replica, self._clock, self._node, f"{project}/{volume}")
        replaces = replicated.check(replaces, overwrite=overwrite)
        path = self.host_path(project, volume, create)
        source = path or volume
        is_new = old_node is not None or (create is not None and self._is_unknown(project, volume))
        is_tracked = is_new or replaces is not None or (record is not None and record.location(self._node) is not None)
        data = await self._data(project, volume, may_be_missing=record is not None or is_new, create=create)
        users = self._users(project, volume)
        if users:
            raise ConflictError(
                f"volume {volume} is in use by {_names(users)}",
                hint=f"run `orca stop {display_name(users[0].service)}` first",
            )
        self._check_no_transfer(f"{project}/{volume}")
        if failover_group_of(self._replica.state, (f"{project}/{volume}",)) is not None:
            found = await data.fingerprint(project, source)
            check_pooled_target(self._replica.state, f"{project}/{volume}", self._node, found)
        with self.restores.lock(project, volume):
            if not await data.has(project, source):
                await data.create(project, source)
            async with aclosing(replicated.reset_after(pieces)) as whole:
                await data.write(project, source, whole, overwrite=overwrite)
            if is_tracked:
                await self._confirm(f"{project}/{volume}", path, await data.fingerprint(project, source), replaces)
            for other in self._overlapping(f"{project}/{volume}", path):
                # A nested directory that the backup lacks stays missing.
                if found := await data.fingerprint(project, other.path or volume):
                    await self._confirm(other.id, other.path, found)

    def _overlapping(self, volume: str, path: str) -> list[VolumeRecord]:
        """Return the other volumes here that a restore replaces: binds inside it, or the same Docker volume."""
        state = self._replica.state
        name = engine_name_of(state, volume)
        return [
            one
            for one in state.volumes.values()
            if one.id != volume and one.fingerprint(self._node) and self._node not in one.lost
            if (is_inside(one.path, path) if path else not one.path and engine_name_of(state, one.id) == name)
        ]

    async def _confirm(self, volume: str, path: str, fingerprint: str, replaces: NodeId | None = None) -> None:
        """Record the fingerprint of restored data, because a restore may recreate the volume."""
        record = self._replica.state.volumes.get(volume)
        if replaces is None and record is not None and record.fingerprint(self._node) == fingerprint:
            return
        command = ConfirmVolume(
            at_ms=self._clock.wall(),
            volume=volume,
            node=self._node,
            fingerprint=fingerprint,
            path=path,
            replaces=replaces,
        )
        try:
            outcome = await self._replica.propose(command)
        except OrcaError as error:
            message = f"the files of {volume} are restored, but the cluster has not recorded that: {error.message}"
            raise type(error)(message, hint="restore again with --overwrite") from error
        raise_if_rejected(outcome)

    def _check_no_transfer(self, volume: str) -> None:
        state = self._replica.state
        if conflict := removal_conflict(state, volume):
            raise ConflictError(conflict, hint="name that service's volume: `orca backup restore FILE PROJECT/NAME`")
        if reason := barred_nodes(state, volume).get(self._node):
            raise ConflictError(f"cannot restore volume {volume} to {self._name}, which {reason}")
        if any(one.phase in BEFORE_SWITCH for one in active_moves(state, (volume,))):
            raise ConflictError(f"volume {volume} is being moved", hint="wait for the move, or cancel it")

    async def _data(
        self, project: ProjectName, volume: str, *, may_be_missing: bool = False, create: str | None = None
    ) -> VolumeData:
        """Return the storage of the runtime that has the volume, preferring that of the services that mount it."""
        if self.host_path(project, volume, create):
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
        named = [data for kind, data in self._volumes.items() if kind.value == create]
        if may_be_missing and named:
            return named[0]
        for data in (*usable, *self._volumes.values()):
            if await data.has(project, volume):
                return data
        if may_be_missing and create == "unknown":
            return self._volumes.get(RuntimeKind.DOCKER) or self._volumes[RuntimeKind.WASM]
        raise NotFoundError(
            f"volume {volume} of project {project} not found on this node",
            hint="a volume can be restored only to a node that has its runtime",
        )

    def _users(self, project: ProjectName, volume: str) -> list[Allocation]:
        """Return this node's allocations that mount the volume and have not terminated."""
        state, statuses = self._replica.state, self._statuses()
        return [
            one
            for one in state.allocation_table.of_node(self._node).values()
            if _mounts(state.spec_of(one), project, volume, one.slot)
            and not (one.id in statuses and statuses[one.id].phase in TERMINAL_PHASES)
        ]

    def _writers(self, project: ProjectName, volume: str) -> list[Allocation]:
        state = self._replica.state
        found = [
            one
            for one in self._users(project, volume)
            if _mounts(state.spec_of(one), project, volume, one.slot, to_write=True)
        ]
        return sorted(found, key=lambda one: (is_run(state.spec_of(one)), state.spec_of(one).backup is None))

    async def _run(self, project: ProjectName, command: str, volume: str, writers: list[Allocation]) -> None:
        known = KnownValues()
        if self._credentials is not None:
            command, known = await self._credentials.reveal_text(project, command), self._credentials.masker(project)
        shown = known.mask_setting(command)[:80]
        if not writers:
            raise ConflictError(
                f"cannot run {shown!r}: no running replica on this node mounts volume {volume} read-write"
            )
        said = b""
        async with self._open_exec(writers[0].id, ExecRequest(command=("sh", "-c", command))) as session:
            while (piece := await session.receive()) is not None:
                if piece[0] is LogStream.STDERR:
                    said = (said + piece[1])[-_STDERR_BYTES_MAX:]
            code = await session.exit_code()
        if code:
            last = known.mask_text(said.decode(errors="replace")).strip().rpartition("\n")[2]
            raise ConflictError(
                f"backup aborted: {shown!r} exited with code {code} in {_names(writers[:1])}: {last or 'no output'}"
            )


def _write(recipient: str, about: VolumeContents, tar: AsyncIterator[bytes], sink: Sink) -> None:
    from orca.backups.volumes import write_volume

    write_volume(sink, recipient, about, iterate_in_thread(tar))


def _mounts(spec: ServiceSpec, project: ProjectName, volume: str, slot: int, *, to_write: bool = False) -> bool:
    return spec.project == project and any(
        one.name == volume and not (to_write and one.mount.read_only) for one in volumes_of(spec, slot)
    )


def _names(replicas: list[Allocation]) -> str:
    return ", ".join(f"{display_name(one.service)}.{one.slot + 1}" for one in replicas)
