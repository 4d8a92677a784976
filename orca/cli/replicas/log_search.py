"""`orca logs` with `--since`, `--until` or `--grep`: search the nodes' log archives."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from orca.client import NodeClient
from orca.commands.ambiguous_names import narrow
from orca.commands.logs import read_logs
from orca.commands.name_resolution import OneReplica, is_id_prefix, named_project, resolve_target, split_slot
from orca.errors import AmbiguousNameError, InvalidRequestError, NotFoundError, OrcaError
from orca.model.ids import DEFAULT_PROJECT, AllocationId, ProjectName, ServiceId, split_service_id
from orca.model.monitoring.views import LogRecord
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.run_names import owner_of
from orca.model.services.views import ServiceView
from orca.model.units import WallMs


@dataclass(frozen=True, kw_only=True)
class _Target:
    project: ProjectName | None = None
    service: ServiceId | None = None
    allocation: AllocationId | None = None
    slot: int | None = None


@dataclass(frozen=True, kw_only=True)
class LogRequest:
    """The options of `orca logs`. `since_ms` is exclusive."""

    name: str
    follow: bool
    is_previous: bool
    tail: int | None
    since_ms: WallMs | None
    until_ms: int | None
    grep: str | None
    ignore_case: bool
    is_redacted: bool

    def __post_init__(self) -> None:
        if self.follow and self.until_ms is not None:
            raise InvalidRequestError("--until and --follow are mutually exclusive")
        if self.ignore_case and self.grep is None:
            raise InvalidRequestError("--ignore-case needs --grep")
        if self.since_ms is not None and self.until_ms is not None and self.until_ms <= self.since_ms + 1:
            hint = (
                "a duration counts back from now, as in --since 2h --until 1h, and a date means the start of that day"
            )
            raise InvalidRequestError("--until must be later than --since", hint=hint)

    @property
    def is_search(self) -> bool:
        """Whether the archives are searched."""
        return (self.since_ms, self.until_ms, self.grep) != (None, None, None)

    async def read(self, client: NodeClient, show: Callable[[LogRecord], None]) -> None:
        """Pass the lines and notices to `show`. Raises NotFoundError or AmbiguousNameError."""
        if self.is_search:
            await self._search(client, show)
            return
        read = partial(
            read_logs, follow=self.follow, tail=self.tail, since_ms=self.since_ms, is_redacted=self.is_redacted
        )
        try:
            await read(client, self.name, show, is_previous=self.is_previous)
        except NotFoundError as error:
            try:
                await _find_removed(client, self.name, error)
            except OrcaError:
                raise error from None
            raise NotFoundError(
                error.message, hint=f"for its archived logs: orca logs {self.name} --since 7d"
            ) from None

    async def _search(self, client: NodeClient, show: Callable[[LogRecord], None]) -> None:
        target = await self._resolve(client, self.name, (await client.services()).services)
        search = (
            ("history", True),
            ("until_ms", self.until_ms),
            ("grep", self.grep),
            ("ignore_case", self.ignore_case),
        )
        open_logs = partial(client.logs, tail=self.tail, since_ms=self.since_ms, is_previous=self.is_previous)
        async with open_logs(
            service=target.service,
            allocation=target.allocation,
            follow=self.follow,
            is_redacted=self.is_redacted,
            search=(*search, ("project", target.project)),
        ) as records:
            async for record in records:
                if target.slot in {None, record.slot} or not record.allocation:
                    show(record)

    async def _resolve(self, client: NodeClient, name: str, services: Sequence[ServiceView]) -> _Target:
        if (project := named_project(name, services)) is not None:
            return _Target(project=project)
        if (slot := split_slot(name)) is not None and not any(name in {one.id, one.name} for one in services):
            if (service := (await self._resolve(client, slot[0], services)).service) is None:
                raise NotFoundError(f"no such service {slot[0]!r}", hint="see orca ps")
            return _Target(service=service, slot=slot[1])
        try:
            found = resolve_target(name, services)
        except NotFoundError as error:
            return await _find_removed(client, name, error)
        if not isinstance(found, OneReplica):
            return _Target(service=found.service.id)
        if self.is_previous and found.copy.desired is DesiredStatus.RUNNING:
            return _Target(service=found.service.id, slot=found.copy.slot)
        return _Target(service=found.service.id, allocation=found.copy.id)


async def _find_removed(client: NodeClient, text: str, unknown: NotFoundError) -> _Target:
    """Resolve the name of a service, project or replica that only the archives know."""
    scope, _, name = text.removesuffix("/").rpartition("/")
    if not 0 < len(name) <= 128:
        raise unknown
    async with client.logs(tail=1, search=(("name", name), ("project", scope or None))) as records:
        last_lines = [one async for one in records]
    replicas = {one.allocation: one.service for one in last_lines if one.allocation}
    known = {each for one in replicas.values() for each in (one, owner_of(one))}
    services = sorted(one for one in known if text in {one, split_service_id(one)[1]})
    if services:
        return _Target(
            service=_only(text, [one for one in services if one == f"{DEFAULT_PROJECT}/{text}"] or narrow(services))
        )
    if not scope and any(split_service_id(one)[0] == name for one in known):
        return _Target(project=ProjectName(name))
    if is_id_prefix(text) and (allocations := sorted(one for one in replicas if one.startswith(text))):
        return _Target(service=replicas[allocations[0]], allocation=_only(text, allocations))
    missing = [one.text for one in last_lines if not one.allocation]
    raise NotFoundError(unknown.message, hint="; ".join(filter(None, [unknown.hint, *missing[:3]])))


def _only[NameT: str, Name: str](text: str, matches: Sequence[NameT]) -> NameT:
    if len(matches) > 1:
        raise AmbiguousNameError(f"{text!r} is ambiguous: matches {', '.join(matches[:8])}", hint="use one of these")
    return matches[0]
