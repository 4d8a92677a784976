"""Smooth weighted round-robin across revisions. No I/O."""

from collections.abc import Mapping

from orca.model.ids import ServiceId, SpecRevision


def turns_of(weights: Mapping[SpecRevision, int]) -> tuple[SpecRevision, ...]:
    """Return a cycle in which each revision appears as often as its weight.

    Any window of one cycle's length has the exact distribution. The revision that is furthest behind goes next, which
    spreads each revision's turns as evenly as possible.
    """
    total = sum(weight for weight in weights.values() if weight > 0)
    credit = {revision: 0 for revision, weight in sorted(weights.items()) if weight > 0}
    turns: list[SpecRevision] = []
    for _ in range(total):
        for revision in credit:
            credit[revision] += weights[revision]
        chosen = max(credit, key=lambda revision: (credit[revision], -revision))
        credit[chosen] -= total
        turns.append(chosen)
    return tuple(turns)


class TurnCounter:
    """Each service's position in its cycle, kept across route table updates."""

    def __init__(self) -> None:
        self._counts: dict[ServiceId, int] = {}

    def next(self, service: ServiceId, turns: tuple[SpecRevision, ...]) -> SpecRevision:
        """Return the revision for the next request to `service`."""
        count = self._counts.get(service, 0)
        self._counts[service] = count + 1
        return turns[count % len(turns)]

    def give_back(self, service: ServiceId) -> None:
        """Undo the last turn, because its request will choose again."""
        self._counts[service] -= 1

    def keep_only(self, services: frozenset[ServiceId]) -> None:
        """Forget all services except `services`."""
        for service in [one for one in self._counts if one not in services]:
            del self._counts[service]
