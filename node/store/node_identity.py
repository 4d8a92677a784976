"""The node's identity, which lasts as long as its store."""

import msgspec

from node.store.checksums import add_checksum, verify_checksum
from node.store.lmdb_environment import Environment
from node.store.transaction import Database, ReadView, WriteView
from orca.errors import UNREADABLE, ConflictError, StoreCorruptError
from orca.model.ids import ClusterId, NodeId
from orca.timing.clock_rng_ids import IdSource

_KEY = b"identity"
_RESTORE = b"restore/begun"
_SOURCE = b"restore/source"


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """The node's id, cluster, display name and start count (from 1).

    `is_founder`: it created the cluster. Other nodes start with an empty log and wait to be added.
    """

    node: NodeId
    cluster: ClusterId
    name: str
    incarnation: int
    is_founder: bool = True


def start_identity(
    environment: Environment, ids: IdSource, name: str | None = None, *, node: NodeId | None = None
) -> Identity:
    """Durably start a new incarnation, creating the identity if there is none. Blocks.

    The ids never change. `node` is the id from the node's keys and is generated if None. A new identity founds a
    cluster; a joining node calls `adopt_identity` first. `name` replaces the stored name, which defaults to the id.
    Raises `StoreCorruptError` for an unreadable identity rather than replacing it.
    """
    made = Identity(
        node=node or NodeId(f"n-{ids.fresh()}"),
        cluster=ClusterId(f"c-{ids.fresh()}"),
        name="",
        incarnation=0,
    )

    def start(view: WriteView) -> Identity:
        kept = _read(view, environment) or made
        identity = msgspec.structs.replace(
            kept, name=name or kept.name or str(kept.node), incarnation=kept.incarnation + 1
        )
        view.put(Database.LOCAL, _KEY, add_checksum(msgspec.msgpack.encode(identity), salt=_KEY))
        return identity

    return environment.write_blocking(start)


def adopt_identity(view: WriteView, environment: Environment, node: NodeId, cluster: ClusterId) -> None:
    """Become `node` of `cluster` from the next start, as part of a larger write, unless an identity exists."""
    if _read(view, environment) is None:
        made = Identity(node=node, cluster=cluster, name="", incarnation=0, is_founder=False)
        view.put(Database.LOCAL, _KEY, add_checksum(msgspec.msgpack.encode(made), salt=_KEY))


def give_up_founding(environment: Environment) -> None:
    """Durably clear `is_founder`, so that the node waits to be added like a joining one. Blocks."""

    def give_up(view: WriteView) -> None:
        kept = _read(view, environment)
        if kept is not None and kept.is_founder:
            identity = msgspec.structs.replace(kept, is_founder=False)
            view.put(Database.LOCAL, _KEY, add_checksum(msgspec.msgpack.encode(identity), salt=_KEY))

    environment.write_blocking(give_up)


def begin_restore(environment: Environment) -> None:
    """Mark a restore as in progress; no node can start on the store until `end_restore`. Blocks."""
    environment.write_blocking(lambda view: view.put(Database.LOCAL, _RESTORE, b"1"))


def end_restore(view: WriteView, source: bytes) -> None:
    """Mark the restore as complete, atomically with the other writes in `view`; `source` identifies the backup."""
    view.delete(Database.LOCAL, _RESTORE)
    view.put(Database.LOCAL, _SOURCE, source)


def restored_from(environment: Environment) -> bytes | None:
    """Return the `source` that this store was restored from, or None."""
    return environment.read(lambda view: view.get(Database.LOCAL, _SOURCE))


def check_not_half_restored(environment: Environment) -> None:
    """Raise ConflictError if a restore was interrupted, leaving partial state."""
    if environment.read(lambda view: view.get(Database.LOCAL, _RESTORE)) is not None:
        raise ConflictError(
            f"a restore into {environment.data_path.parent.parent} was interrupted",
            hint="run the same `orca up --restore FILE` again",
        )


def read_identity(environment: Environment) -> Identity | None:
    """Return the stored identity, or None in a new store. Raises `StoreCorruptError`."""
    return environment.read(lambda view: _read(view, environment))


def _read(view: ReadView, environment: Environment) -> Identity | None:
    record = view.get(Database.LOCAL, _KEY)
    if record is None:
        return None
    what = f"the identity in {environment.data_path}"
    try:
        return msgspec.msgpack.decode(verify_checksum(record, what, salt=_KEY), type=Identity)
    except UNREADABLE as error:
        raise StoreCorruptError(f"cannot read {what}: {error}") from error
