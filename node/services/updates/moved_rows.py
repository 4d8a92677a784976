"""Find the tables whose rows a release has moved into others. No I/O.

Rows are the same if there are exactly as many, and if most of their columns have the same checksums. A checksum is the
sum of the hashes of a column's values, so those of tables that are merged or split add up. Large tables have none, but
it is no coincidence if two of them have the same number of rows.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations, zip_longest
from typing import Final, NamedTuple

_GROUP_MAX: Final = 3
"""So many tables may be merged into one, or made from one."""
_CANDIDATES_MAX: Final = 30
"""Among more tables, only single ones are compared, because the groups would be too many."""


class TableChange(NamedTuple):
    """The `rows` that a table has lost or gained. With `is_whole`, the table itself is gone or new.

    `checksums` are those of the table with these rows. `earlier_checksums` are those from before it gained them. Either
    is None if it is unknown.
    """

    database: str
    table: str
    rows: int
    is_whole: bool
    checksums: tuple[int, ...] | None = None
    earlier_checksums: tuple[int, ...] | None = ()


type _Group = tuple[TableChange, ...]


def unmoved(losses: Sequence[TableChange], gains: Sequence[TableChange]) -> list[TableChange]:
    """Return the losses whose rows are not among the gains. Each gain accounts for one move."""
    left, free = list(losses), list(gains)

    # A table that has kept its name in another database may have grown, as any table may.
    for loss in losses:
        namesakes = [gain for gain in free if gain.is_whole and gain.table == loss.table and gain.rows >= loss.rows]
        if namesakes:
            left.remove(loss)
            free.remove(namesakes[0])

    renames = [((loss,), (gain,)) for loss in left for gain in free if gain.is_whole and gain.rows == loss.rows]
    _settle(renames, left, free)
    _settle(list(_regroupings([loss for loss in left if loss.is_whole], free)), left, free)
    return left


def _settle(moves: Sequence[tuple[_Group, _Group]], left: list[TableChange], free: list[TableChange]) -> None:
    """Remove both sides of each possible move that has really happened."""
    for sources, targets in moves:
        is_open = all(source in left for source in sources) and all(target in free for target in targets)
        if is_open and _are_same_rows(sources, targets):
            left[:] = [loss for loss in left if loss not in sources]
            free[:] = [gain for gain in free if gain not in targets]


def _regroupings(dropped: Sequence[TableChange], gains: Sequence[TableChange]) -> Iterator[tuple[_Group, _Group]]:
    """Yield the merges and splits that the numbers of rows allow."""
    for sources in _groups(dropped):
        rows = sum(source.rows for source in sources)
        yield from ((sources, (gain,)) for gain in gains if gain.rows == rows)

    new_tables = [gain for gain in gains if gain.is_whole]
    for targets in _groups(new_tables):
        if len(targets) > 1:
            # A table is split by its rows, or by its columns.
            sizes = {target.rows for target in targets}
            fitting = {sum(target.rows for target in targets), *(sizes if len(sizes) == 1 else ())}
            yield from (((loss,), targets) for loss in dropped if loss.rows in fitting)


def _groups(changes: Sequence[TableChange]) -> Iterator[_Group]:
    size_max = _GROUP_MAX if len(changes) <= _CANDIDATES_MAX else 1
    for size in range(1, size_max + 1):
        yield from combinations(changes, size)


def _are_same_rows(sources: _Group, targets: _Group) -> bool:
    changes = (*sources, *targets)
    # Each kind of server hashes in its own way.
    is_one_kind = len({change.database.partition(" ")[0] for change in changes}) == 1
    if not is_one_kind or any(None in {change.checksums, change.earlier_checksums} for change in changes):
        return True

    gained = set(_added_up(targets))
    for target in targets:
        # The release may have changed the order of the columns.
        earlier = (0, *(target.earlier_checksums or ()))
        gained.update(now - before for now in target.checksums or () for before in earlier)

    # A column without values says nothing.
    wanted = [checksum for checksum in _added_up(sources) if checksum]
    return not wanted or 2 * sum(checksum in gained for checksum in wanted) > len(wanted)


def _added_up(group: _Group) -> list[int]:
    return [sum(column) for column in zip_longest(*(change.checksums or () for change in group), fillvalue=0)]
