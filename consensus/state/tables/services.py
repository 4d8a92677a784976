"""The service table, with indexes that spare a deploy or a plan from scanning every service.

An index is named by the function that gives a record's keys. It is built on first use and then kept up to date, so the
function must be defined at module level and depend on nothing but the record. Results are in the order of the table,
whenever the index was built: every node must apply a command alike.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import cache, wraps
from typing import Any

from consensus.state.records.services import ServiceRecord
from consensus.state.tables.tracked import TrackedTable
from orca.model.ids import ServiceId
from orca.model.volumes.storage import image_mounts

type KeysOf = Callable[[ServiceRecord], Iterable[Hashable]]
type _Index = dict[Any, set[ServiceId]]


class ServiceTable(TrackedTable[ServiceId, ServiceRecord]):
    """Services by ID. Another thread may use only a copy."""

    def __init__(self, content: Mapping[ServiceId, ServiceRecord] | None = None) -> None:
        super().__init__(content)
        self._order = dict(zip(self, range(-len(self), 0), strict=True))
        self._indexes: dict[KeysOf, _Index] = {}

    def __setitem__(self, service: ServiceId, record: ServiceRecord) -> None:
        if service in self:
            self._unindex(service)
        self._order.setdefault(service, self.changes)
        super().__setitem__(service, record)
        for keys_of, index in self._indexes.items():
            _add(index, service, keys_of(record))

    def __delitem__(self, service: ServiceId) -> None:
        self._unindex(service)
        super().__delitem__(service)
        del self._order[service]

    def copy(self) -> ServiceTable:
        """Return an independent table with the same records."""
        return ServiceTable(self)

    def index(self, keys_of: KeysOf) -> _Index:
        """Return the IDs of the services by key, in no particular order. Callers must not modify the result."""
        if keys_of not in self._indexes:
            assert "<locals>" not in keys_of.__qualname__, f"each call would add an index for {keys_of}"
            self._indexes[keys_of] = self._build(keys_of)
        return self._indexes[keys_of]

    def find(self, keys_of: KeysOf, keys: Iterable[Hashable]) -> list[ServiceRecord]:
        """Return the services for which `keys_of` gives one of `keys`."""
        index = self.index(keys_of)
        found = {service for key in keys for service in index.get(key, ())}
        return [self[service] for service in sorted(found, key=self._order.__getitem__)]

    def where(self, condition: Callable[[ServiceRecord], object]) -> list[ServiceRecord]:
        """Return the services for which `condition` is true."""
        return self.find(_as_keys(condition), (True,))

    def of_projects(self, *projects: str) -> list[ServiceRecord]:
        """Return the services of `projects`, including their runs."""
        return self.find(_project_of, projects)

    def check_invariants(self) -> None:
        """Raise AssertionError if the indexes do not match the contents."""
        assert sorted(self._order, key=self._order.__getitem__) == list(self), "the order does not match the table"
        for keys_of, index in self._indexes.items():
            assert index == self._build(keys_of), f"the index of {keys_of} does not match the table"

    def _build(self, keys_of: KeysOf) -> _Index:
        index: _Index = {}
        for service, record in self.items():
            _add(index, service, keys_of(record))
        return index

    def _unindex(self, service: ServiceId) -> None:
        for keys_of, index in self._indexes.items():
            for key in dict.fromkeys(keys_of(self[service])):
                index[key].remove(service)
                if not index[key]:
                    del index[key]


def _add(index: _Index, service: ServiceId, keys: Iterable[Hashable]) -> None:
    for key in keys:
        index.setdefault(key, set()).add(service)


@cache
def _as_keys(condition: Callable[[ServiceRecord], object]) -> KeysOf:
    return wraps(condition)(lambda record: (True,) if condition(record) else ())


def _project_of(record: ServiceRecord) -> tuple[str]:
    return (record.spec.project,)


def asks_for_failover(record: ServiceRecord) -> bool:
    """Return whether the service has a `failover` setting."""
    return record.spec.failover is not None


def has_mounts(record: ServiceRecord) -> bool:
    """Return whether any retained revision of the service mounts something, if only for its image."""
    return any(revision.spec.mounts or image_mounts(revision.spec, 0) for revision in record.revisions)


def has_host_ports(record: ServiceRecord) -> bool:
    """Return whether the service takes a port of the hosts, by publishing it or through the ingress."""
    spec = record.spec
    return bool(spec.ingress.tcp or spec.relayed_ports) or any(port.host_port is not None for port in spec.ports)


def route_claims(record: ServiceRecord) -> list[Hashable]:
    """Return what no two services may both route."""
    return [route.claim for route in record.spec.routes]


def declares_file_standby(record: ServiceRecord) -> bool:
    """Return whether the service has a `standby` setting."""
    return record.spec.standby is not None
