"""Resolve user-supplied names: `web`, `shop/web`, `web.2`, or a prefix of a replica ID. No I/O."""

import re
from collections.abc import Iterable, Sequence

import msgspec

from orca.commands.ambiguous_names import narrow
from orca.errors import AmbiguousNameError, InvalidRequestError, NotFoundError
from orca.model.ids import DEFAULT_PROJECT, ProjectName, ServiceId, display_name
from orca.model.replicas.allocation import TERMINAL_PHASES, DesiredStatus
from orca.model.services.views import AllocationView, ServiceView

_SLOT = re.compile(r"(?P<service>.+)\.(?P<slot>\d{1,6})")
_ID_PART = re.compile(r"[a-z2-7]{2,12}")


class WholeService(msgspec.Struct, frozen=True, kw_only=True):
    """A name resolved to a service."""

    service: ServiceView


class OneReplica(msgspec.Struct, frozen=True, kw_only=True):
    """A name resolved to one replica of `service`."""

    service: ServiceView
    copy: AllocationView


type Target = WholeService | OneReplica


def slot_name(copy: AllocationView) -> str:
    """Return a replica's display name, such as `web.2` or `shop/web.2`. Displayed slots start at 1."""
    return f"{display_name(copy.service)}.{copy.slot + 1}"


def split_slot(text: str) -> tuple[str, int] | None:
    """Split `web.2` into the service name and the slot, which starts at 0. Return None for any other text."""
    match = _SLOT.fullmatch(text)
    return None if match is None else (match["service"], int(match["slot"]) - 1)


def is_id_prefix(text: str) -> bool:
    """Return whether `text` can be the start of a replica ID."""
    return _ID_PART.fullmatch(text) is not None


def resolve_service(text: str, services: Sequence[ServiceView]) -> ServiceView:
    """Resolve `shop/web`, or `web` if it is unambiguous.

    A bare name is looked up in the default project first, then in all others; see `ambiguous_names` if several have it.
    Raises NotFoundError with similar names, or AmbiguousNameError with the matching full names.
    """
    found = narrow(_matching_services(text, services), lambda service: service.id)
    if len(found) == 1:
        return found[0]
    if found:
        full = ", ".join(sorted(str(service.id) for service in found))
        raise AmbiguousNameError(
            f"{text!r} is ambiguous: matches {full}", hint="include the project, as in " + found[0].id
        )
    raise NotFoundError(f"no such service {text!r}", hint=_similar_names_hint(text, services))


def _matching_services(text: str, services: Sequence[ServiceView]) -> list[ServiceView]:
    if "/" in text:
        return [service for service in services if service.id == text]
    found = [service for service in services if service.id == f"{DEFAULT_PROJECT}/{text}"]
    return found or [service for service in services if service.name == text]


def resolve_services(texts: Iterable[str], services: Sequence[ServiceView]) -> tuple[ServiceView, ...]:
    """Resolve `texts` to distinct services, in order. Raises like `resolve_service`."""
    found = {service.id: service for service in (resolve_service(text, services) for text in texts)}
    return tuple(found.values())


def resolve_in_start_order(texts: Iterable[str], services: Sequence[ServiceView]) -> list[ServiceView]:
    """Like `resolve_services`, with each service after those on which it depends, also through unnamed ones."""
    named = {service.id: service for service in resolve_services(texts, services)}
    dependencies = {service.id: service.depends_on for service in services}
    ordered: list[ServiceView] = []
    seen: set[ServiceId] = set()

    def visit(service: ServiceId) -> None:
        if service in seen:
            return
        seen.add(service)
        for dependency in dependencies.get(service, ()):
            visit(dependency)
        if service in named:
            ordered.append(named[service])

    for service in named:
        visit(service)
    return ordered


def named_project(text: str, services: Sequence[ServiceView]) -> ProjectName | None:
    """Return the project that `text` means, if any. A service of that name comes first; `shop/` is always a project."""
    if len(_matching_services(text, services)) == 1:
        return None
    name = text.removesuffix("/").replace("_", "-")
    return next((service.project for service in services if service.project == name), None)


def is_listing_word(text: str, services: Sequence[ServiceView]) -> bool:
    """Return whether `text` is the `ls` of `orca routes ls`, and not a service or the start of a replica's ID."""
    is_replica = any(replica.id.startswith(text) for service in services for replica in service.allocations)
    return text in {"ls", "list"} and not is_replica and not _matching_services(text, services)


def expand_projects(texts: Iterable[str], services: Sequence[ServiceView]) -> list[str]:
    """Replace each text that means a project with the IDs of its services."""
    found: list[str] = []
    for text in texts:
        project = named_project(text, services)
        found += [text] if project is None else [one.id for one in services if one.project == project]
    return found


def select_services(
    texts: Sequence[str], services: Sequence[ServiceView], project: str | None
) -> tuple[ServiceView, ...]:
    """Resolve `texts` among the services of `project`, or of all projects. Without texts, return all of those."""
    if project is not None:
        texts = [text if "/" in text else f"{project}/{text}" for text in texts]
    among = tuple(one for one in services if project in {None, one.project})
    return resolve_services(texts, among) if texts else among


def resolve_target(text: str, services: Sequence[ServiceView]) -> Target:
    """Resolve `text` as a service name, a slot (`web.2`), or a replica ID or unique prefix, in that order.

    Raises NotFoundError or AmbiguousNameError.
    """
    try:
        return WholeService(service=resolve_service(text, services))
    except NotFoundError as error:
        unknown = error
    slot = split_slot(text)
    if slot is not None:
        service = resolve_service(slot[0], services)
        return OneReplica(service=service, copy=_replica_in_slot(service, slot[1]))
    if is_id_prefix(text):
        fitting = [
            (service, replica) for service in services for replica in service.allocations if replica.id.startswith(text)
        ]
        exact = [pair for pair in fitting if pair[1].id == text]
        if len(exact or fitting) == 1:
            service, replica = (exact or fitting)[0]
            return OneReplica(service=service, copy=replica)
        if fitting:
            shown = ", ".join(f"{replica.id} ({slot_name(replica)})" for _, replica in fitting[:8])
            raise AmbiguousNameError(f"{text!r} is ambiguous: matches {shown}", hint="use a longer prefix of the ID")
    raise NotFoundError(f"no such service or replica {text!r}", hint=unknown.hint)


def resolve_replica(text: str, services: Sequence[ServiceView]) -> AllocationView:
    """Resolve `text` to one replica; a service means its first ready replica.

    Raises NotFoundError if the service has no running replica.
    """
    target = resolve_target(text, services)
    if isinstance(target, OneReplica):
        return target.copy
    current = current_replicas(target.service)
    if not current:
        raise NotFoundError(f"{display_name(target.service.id)} has no running replica", hint="see orca ps")
    primary = target.service.postgres and target.service.postgres.primary
    return min(current, key=lambda replica: (replica.node != primary, not replica.is_ready, replica.slot))


def current_replicas(service: ServiceView) -> tuple[AllocationView, ...]:
    """Return the replicas that should be running, by slot and then newest first."""
    wanted = [replica for replica in service.allocations if replica.desired is DesiredStatus.RUNNING]
    return tuple(sorted(wanted, key=lambda replica: (replica.slot, -replica.revision, -replica.created_at_ms)))


def parse_scale(text: str) -> tuple[str, int]:
    """Parse `web=3` into a name and a replica count. Raises InvalidRequestError."""
    name, separator, number = text.partition("=")
    if not (separator and name and number.isdecimal() and len(number) <= 6):
        raise InvalidRequestError(f"invalid argument {text!r}: expected SERVICE=REPLICAS, such as web=3")
    return name, int(number)


def _replica_in_slot(service: ServiceView, slot: int) -> AllocationView:
    replicas = [replica for replica in service.allocations if replica.slot == slot]
    if not replicas:
        slots = sorted({replica.slot for replica in service.allocations})
        known = ", ".join(f"{display_name(service.id)}.{number + 1}" for number in slots) or "none"
        raise NotFoundError(
            f"{display_name(service.id)} has no replica in slot {slot + 1}", hint=f"its replicas: {known}"
        )
    return max(
        replicas,
        key=lambda replica: (
            replica.desired is DesiredStatus.RUNNING,
            replica.phase not in TERMINAL_PHASES,
            replica.revision,
            replica.created_at_ms,
        ),
    )


def _similar_names_hint(text: str, services: Sequence[ServiceView]) -> str:
    """Return a hint with the names most similar to `text`, or else the first few names."""
    import difflib

    names = sorted({display_name(service.id) for service in services})
    if not names:
        return "no services are deployed yet; try orca deploy"
    if own := [name for name in names if name.startswith(text.removesuffix("/") + "/")]:
        return "that is a project, with the services " + ", ".join(own[:8]) + (" …" if len(own) > 8 else "")
    by_short = {name.rpartition("/")[2]: name for name in names}
    close = difflib.get_close_matches(text.rpartition("/")[2], by_short, n=3, cutoff=0.6)
    if close:
        return "did you mean " + " or ".join(by_short[name] for name in close) + "?"
    return "known services: " + ", ".join(names[:8]) + (" …" if len(names) > 8 else "")
