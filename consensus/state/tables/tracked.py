"""Tables that remember which keys changed, so that a cache costs what has changed and not what exists."""

from collections import deque
from collections.abc import Mapping
from itertools import islice
from typing import Any, Final, NoReturn

CHANGES_KEPT: Final = 16_384
"""A reader that is further behind starts again from the whole table."""


class ItemwiseDict[K, V](dict[K, V]):
    """A dict whose every modification goes through `__setitem__` or `__delitem__`."""

    def pop(self, name: K, *default: Any) -> Any:
        """Like `dict.pop`."""
        if name not in self:
            return super().pop(name, *default)
        value = self[name]
        del self[name]
        return value

    def clear(self) -> None:
        """Like `dict.clear`."""
        for key in list(self):
            del self[key]

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, a copy would share whatever a subclass derives from the items.
        return type(self), (dict(self),)

    def _unsupported(self, *_: Any, **__: Any) -> NoReturn:
        raise AssertionError("this table must be modified one item at a time")

    update = setdefault = popitem = __ior__ = _unsupported


class TrackedTable[K, V](ItemwiseDict[K, V]):
    """`changes` counts the modifications, and `recent` has the keys of the latest, newest first."""

    def __init__(self, content: Mapping[K, V] | None = None) -> None:
        super().__init__(content or {})
        self.changes = 0
        self.recent: deque[K] = deque(maxlen=CHANGES_KEPT)

    def __setitem__(self, key: K, value: V) -> None:
        super().__setitem__(key, value)
        self.changes += 1
        self.recent.appendleft(key)

    def __delitem__(self, key: K) -> None:
        super().__delitem__(key)
        self.changes += 1
        self.recent.appendleft(key)


class ChangeReader[K]:
    """One cache's position in the changes of some tables."""

    def __init__(self) -> None:
        self._positions: list[tuple[TrackedTable[K, Any], int]] = []

    def read(self, *tables: Mapping[K, object] | None) -> set[K] | None:
        """Return the keys that were set or deleted since the last call, or None if any key may have been.

        That is so at first, for a table that is not tracked, and for one that a snapshot has replaced.
        """
        positions = self._positions
        self._positions = [(table, table.changes) for table in tables if isinstance(table, TrackedTable)]
        if len(positions) != len(tables):
            return None

        changed: set[K] = set()
        for table, (known, position) in zip(tables, positions, strict=True):
            count = known.changes - position
            if table is not known or count > len(known.recent):
                return None
            changed.update(islice(known.recent, count))
        return changed
