"""Plan the changes to a zone. No I/O.

The owner of `www.ZONE` is named by a TXT record at `www._orca.ZONE`. A marker below `www` itself would hide a wildcard
from that name until its own records exist. The changes of a name may stop after any step: the marker is added first and
removed last, and a family is removed only after the other was written.
"""

import shlex
from collections.abc import Iterable
from itertools import groupby
from typing import Final, NamedTuple

from consensus.state.records.public_address import DomainStatus
from node.core.ingress.public_address.views import ADDRESS_FIX
from node.ingress.managed_dns.messages import RecordChange, RecordSet
from orca.model.ingress.domains import covering

_LABEL: Final = "_orca"
_WILDCARD: Final = "_wildcard"
_NAME_MAX: Final = 253


class ZoneGoal(NamedTuple):
    """`domains` says whether each routed name is approved.

    A restored cluster keeps its ID and has a new `epoch`. While that `is_new_epoch`, it takes over the names of the
    cluster's other epochs. It does so only once, so two copies of a cluster never fight.
    """

    zone: str
    cluster: str
    epoch: int
    ttl_s: int
    domains: dict[str, bool]
    addresses: frozenset[str]
    adopting: tuple[str, ...] = ()
    floating: frozenset[str] = frozenset()
    is_new_epoch: bool = False


class ZonePlan:
    """`changes` has the ordered steps for each name, and `statuses` the result for each routed one."""

    def __init__(self, goal: ZoneGoal, records: Iterable[RecordSet]) -> None:
        self._goal = goal
        self._records = {(one.name, one.type): one for one in records}
        self._cluster_mark = f"heritage=orca,cluster={goal.cluster},epoch="
        self._mark = frozenset({f"{self._cluster_mark}{goal.epoch}"})
        self.changes: dict[str, list[RecordChange]] = {}
        self.statuses: dict[str, DomainStatus] = {}
        for domain in sorted(goal.domains, key=lambda one: (not one.startswith("*."), len(one), one)):
            self.statuses[domain] = self._publish(domain)
        suffix = f"{_LABEL}.{goal.zone}"
        for marker in self._records.values():
            domain = marker.name.removesuffix(suffix).replace(_WILDCARD, "*", 1) + goal.zone
            if marker.values == self._mark and marker == self._marker(domain) and domain not in goal.domains:
                for one in (self._get(domain, "A"), self._get(domain, "AAAA"), marker):
                    self._set(domain, one, frozenset())

    def _publish(self, domain: str) -> DomainStatus:
        goal, marker = self._goal, self._marker(domain)
        present = tuple(sorted(self._get(domain, "A").values | self._get(domain, "AAAA").values))
        if obstacle := self._obstacle(domain):
            return obstacle
        is_same_cluster = bool(marker.values) and all(one.startswith(self._cluster_mark) for one in marker.values)
        is_owned = marker.values == self._mark or (goal.is_new_epoch and is_same_cluster)
        if not is_owned and domain not in goal.adopting and (foreign := self._foreign(domain, present)):
            return foreign
        if is_owned or goal.addresses:
            self._set(domain, marker, self._mark)
        if not goal.addresses:
            problem = "is left unchanged, because no live node has a public address"
            return DomainStatus(addresses=present, is_owned=is_owned, problem=problem, fix=ADDRESS_FIX)
        ipv6 = frozenset(one for one in goal.addresses if ":" in one)
        is_proxied = self._is_proxied(domain)
        for kind, values in sorted((("A", goal.addresses - ipv6), ("AAAA", ipv6)), key=lambda one: not one[1]):
            self._set(domain, self._get(domain, kind), values, is_proxied=is_proxied)
        return DomainStatus(addresses=tuple(sorted(goal.addresses)), is_owned=True)

    def _is_proxied(self, domain: str) -> bool:
        """Return whether clients now reach `domain` through the provider's proxy, if only by a wildcard."""
        for name in covering(domain):
            if found := [records for kind in ("A", "AAAA") if (records := self._get(name, kind)).values]:
                return any(records.is_proxied for records in found)
        return False

    def _obstacle(self, domain: str) -> DomainStatus | None:
        """Return why not even an adoption could publish `domain`."""
        if len(self._marker(domain).name) > _NAME_MAX or {_LABEL, _WILDCARD} & set(domain.split(".")):
            return DomainStatus(problem="is too long or has a reserved label", fix="use another name")
        for kind, what in (("CNAME", "a CNAME record"), ("ALIAS", "an alias or a routing policy")):
            if (domain, kind) in self._records:
                return DomainStatus(
                    problem=f"has {what}, which Orca never changes",
                    fix=f"replace it with an A record at the provider, then run `{_adopt_command(domain)}`",
                )
        name = domain
        while name != self._goal.zone:
            if (name, "NS") in self._records:
                return DomainStatus(problem="is delegated to other name servers", fix=f"orca address zone add {name}")
            name = name.partition(".")[2]
        return None

    def _foreign(self, domain: str, present: tuple[str, ...]) -> DomainStatus | None:
        """Return the status of a name that this cluster may not take by itself."""
        if marks := self._marker(domain).values:
            problem = f"belongs to another cluster, or a restored copy of this one ({min(marks)[:100]})"
        elif present and self._goal.floating.issuperset(present):
            return DomainStatus(addresses=present)
        elif present:
            problem = "has records that Orca did not create, so they do not follow the nodes"
        elif self._goal.domains[domain]:
            return None
        elif any(one in self.statuses and self.statuses[one].is_owned for one in covering(domain)):
            return DomainStatus()
        else:
            problem = "is not published, because no admin has approved it"
        return DomainStatus(addresses=present, problem=problem, fix=_adopt_command(domain))

    def _marker(self, domain: str) -> RecordSet:
        zone = self._goal.zone
        return self._get(f"{domain.removesuffix(zone).replace('*', _WILDCARD)}{_LABEL}.{zone}", "TXT")

    def _get(self, name: str, kind: str) -> RecordSet:
        return self._records.get((name, kind), RecordSet(name, kind))

    def _set(self, domain: str, before: RecordSet, values: frozenset[str], *, is_proxied: bool = False) -> None:
        ttl_s = before.ttl_s if is_proxied else self._goal.ttl_s
        after = (
            RecordSet(before.name, before.type, values, ttl_s, is_proxied)
            if values
            else RecordSet(before.name, before.type)
        )
        if after != before:
            self.changes.setdefault(domain, []).append(RecordChange(before, after))


def stages(changes: Iterable[RecordChange]) -> list[list[RecordChange]]:
    """Split the changes of one name into groups that may take effect in any order, such as those of both families."""
    return [list(group) for _, group in groupby(changes, lambda change: (change.after.name, not change.after.values))]


def _adopt_command(domain: str) -> str:
    return shlex.join(("orca", "address", "adopt", domain))
