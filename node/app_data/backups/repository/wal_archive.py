"""Which instants the WAL in a repository can restore, and which of it is still needed. No I/O."""

import math
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.records.backup_repository import RepositoryRecord
from node.app_data.backups.repository.catalog import Base, Bundle, Catalog, Part
from orca.model.backups.repository import RecoveryPeriodView
from orca.model.units import WallMs

_ROUND_MS_MAX: Final = 300_000
"""How far a step of the clock may be from the marks around it."""
Lineage = Mapping[tuple[str, int], float]
"""The writers whose WAL is a cluster's past, each with the time up to which it is."""


class RecoveryPoint(NamedTuple):
    """`base` and the WAL up to the end of `bundle` restore a volume to `at_ms`."""

    base: Base
    bundle: Bundle
    at_ms: WallMs

    @property
    def omissions(self) -> tuple[str, ...]:
        """The application's data that the result lacks."""
        others = "the changes to files outside Postgres's data directory since its base backup"
        return (*self.base.omissions, *[others] * self.bundle.mark.has_other_files)

    def is_better_than(self, part: Part | None, state: ClusterState) -> bool:
        """Return whether it is later than a backup. Only the image of its service can replay it."""
        return self.bundle.mark.service in state.services and (part is None or self.at_ms > part.until_ms)


def lineage(cluster: str, record: RepositoryRecord) -> Lineage:
    """A cluster that this one was restored from may have gone on, and other copies of it may run too."""
    starts = (*record.earlier_since_ms, record.since_ms)
    return {(cluster, start): end for start, end in zip(starts, (*starts[1:], math.inf), strict=True)}


class WalArchive:
    """The bundles of a catalog, with the base backups from which each can be reached."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._bases: dict[str, list[Base]] = {}
        self._begins_ms: dict[str, WallMs] = {}
        """When each bundle begins. Those that a clock dated in the future are left out."""
        first_lsn: dict[str, int] = {}
        for bundle in sorted(catalog.bundles.values(), key=lambda one: one.start):
            parent = self._parent(bundle)
            first_lsn[bundle.id] = bundle.start if parent is None else first_lsn[parent.id]
            inherited = [] if parent is None else [base for base in self._bases[parent.id] if base.end <= bundle.start]
            own = [base for base in bundle.parts if base.id in catalog.snapshots and base.start >= first_lsn[bundle.id]]
            self._bases[bundle.id] = sorted((*inherited, *own), key=lambda base: base.until_ms)
            self._date(bundle)

    def _date(self, bundle: Bundle) -> None:
        """Record when a bundle begins. If the clock returned from a jump ahead in it, it covers all since the jump."""
        self._begins_ms[bundle.id] = bundle.at_ms
        chain = [bundle]
        while chain[-1].at_ms > bundle.mark.until_ms and (parent := self._parent(chain[-1])) is not None:
            chain.append(parent)

        first = chain[-1]
        went_back_ms = bundle.at_ms - bundle.mark.until_ms
        if 0 < went_back_ms <= first.mark.until_ms - first.at_ms and first.at_ms <= bundle.mark.until_ms:
            self._begins_ms[bundle.id] = self._begins_ms.get(first.id, first.at_ms)
            for misdated in chain[1:]:
                self._begins_ms.pop(misdated.id, None)

    def _parent(self, bundle: Bundle) -> Bundle | None:
        parent = self._catalog.bundles.get(bundle.parent)
        return parent if parent is not None and parent.start < bundle.start <= parent.mark.end else None

    def bases(self, bundle: Bundle) -> list[Base]:
        """Return the base backups of a bundle's history, oldest first."""
        return self._bases[bundle.id]

    def bundles(self, writers: Lineage, volume: str = "", item: str = "") -> list[Bundle]:
        """Return the bundles of `writers`, by default of all volumes and copies."""
        found = (
            bundle
            for bundle in self._catalog.bundles.values()
            if bundle.writer in writers and bundle.id in self._begins_ms
        )
        return [bundle for bundle in found if volume in {"", bundle.volume} and item in {"", bundle.copy}]

    def with_successors(self, writer: tuple[str, int]) -> Lineage:
        """Add the clusters that were restored after `writer` had ended. They have WAL before their first backup."""
        own = self.bundles({writer: math.inf})
        ended_ms = max((bundle.mark.until_ms for bundle in own), default=math.inf)
        later = (one for one in self._catalog.bundles.values() if one.cluster == writer[0] and one.since_ms > ended_ms)
        return dict.fromkeys((writer, *(bundle.writer for bundle in later)), math.inf)

    def point(self, bundle: Bundle, at_ms: float) -> RecoveryPoint | None:
        """Return the latest point of `bundle` that is not after `at_ms`."""
        reached_ms = WallMs(int(min(at_ms, bundle.mark.until_ms)))
        bases = [base for base in self.bases(bundle) if base.until_ms <= reached_ms]
        begins_ms = self._begins_ms.get(bundle.id, bundle.at_ms)
        return RecoveryPoint(bases[-1], bundle, reached_ms) if bases and begins_ms <= reached_ms else None

    def find(self, writers: Lineage, volume: str, item: str, at_ms: float) -> RecoveryPoint | None:
        """Return the latest point that is not after `at_ms`, in the history that was live then."""
        points = (self.point(one, min(at_ms, writers[one.writer])) for one in self.bundles(writers, volume, item))
        ranked = sorted(
            filter(None, points), key=lambda one: (one.at_ms, self._begins_ms[one.bundle.id], one.bundle.id)
        )
        if not ranked:
            return None

        # After a clock was set back, the history goes on from its latest date with earlier ones.
        best = ranked[-1]
        if best.bundle.mark.until_ms < min(at_ms, writers[best.bundle.writer]):
            for point in reversed(ranked):
                if point.base.start >= best.bundle.mark.end and best.base in self.bases(point.bundle):
                    return point
        return best

    def is_ambiguous(self, writers: Lineage, volume: str, at_ms: float) -> bool:
        """Return whether the server's clock was set back over `at_ms`. A replay may stop at either occurrence."""
        steps = (bundle for bundle in self.bundles(writers, volume) if bundle.mark.until_ms < bundle.at_ms)
        return any(step.mark.until_ms - _ROUND_MS_MAX <= at_ms <= step.at_ms + _ROUND_MS_MAX for step in steps)

    def ranges(self, base: Base, bundle: Bundle) -> Iterator[tuple[Bundle, int]]:
        """Yield the bundles from `bundle` back to `base`, each with the LSN up to which it is in that history."""
        step: Bundle | None = bundle
        end = bundle.mark.end
        while step is not None and end > base.start:
            yield step, end
            end = step.start
            step = self._parent(step)

    def periods(self, writers: Lineage) -> list[RecoveryPeriodView]:
        """Return the periods in which every instant can be restored, by volume and then oldest first."""
        found: list[tuple[str, str, int, int]] = []
        covered = (
            (
                one.volume,
                one.copy,
                max(self._begins_ms[one.id], bases[0].until_ms),
                int(min(one.mark.until_ms, writers[one.writer])),
            )
            for one in self.bundles(writers)
            if (bases := self.bases(one))
        )
        for volume, item, from_ms, until_ms in sorted(covered):
            if found and found[-1][:2] == (volume, item) and from_ms <= found[-1][3]:
                found[-1] = (volume, item, found[-1][2], max(until_ms, found[-1][3]))
            elif from_ms <= until_ms:
                found.append((volume, item, from_ms, until_ms))
        return [
            RecoveryPeriodView(volume=volume, copy=item, from_ms=WallMs(from_ms), until_ms=WallMs(until_ms))
            for volume, item, from_ms, until_ms in found
        ]

    def needed(self, writer: tuple[str, int], horizon_ms: int, others_ms: Iterable[int] = ()) -> set[str]:
        """Return the bundles and bases that restore `others_ms`, all from `horizon_ms` on, and each volume's last."""
        own = sorted(self.bundles({writer: math.inf}), key=lambda bundle: bundle.mark.until_ms)
        last = {(bundle.volume, bundle.copy): bundle for bundle in own if self.bases(bundle)}
        recent = [bundle for bundle in own if bundle.mark.until_ms >= horizon_ms]
        in_backups = {part.id for backup in self._catalog.backups for part in backup.parts}
        kept = {bundle.id for bundle in recent}
        kept |= {
            base.id for one in recent for base in one.parts if base.id not in in_backups and base.until_ms >= horizon_ms
        }
        walked = set[tuple[str, str]]()
        wanted = [(bundle, horizon_ms) for bundle in (*recent, *last.values())]
        wanted += [
            (one, at_ms) for at_ms in others_ms for one in own if self._begins_ms[one.id] <= at_ms <= one.mark.until_ms
        ]
        for bundle, at_ms in wanted:
            if bases := self.bases(bundle):
                base = next((base for base in reversed(bases) if base.until_ms <= at_ms), bases[0])
                for step, _ in self.ranges(base, bundle):
                    if (base.id, step.id) in walked:
                        break
                    walked.add((base.id, step.id))
        return kept.union(*walked)
