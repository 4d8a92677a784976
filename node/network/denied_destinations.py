"""Find the destinations of services that the egress policy denies, before a request runs into them."""

from collections.abc import Sequence

import trio

from consensus.state.queries.ingress.approvals import auth_urls
from node.core.network.egress import APPROVAL_HINT, LOOKUP_S, Egress, url_host
from node.network.auth_services import find_auth_service
from orca.errors import ForbiddenError
from orca.model.events import Severity
from orca.model.ids import ServiceId, display_name
from orca.model.monitoring.doctor import Finding
from orca.model.spec.service import PullPolicy, ServiceSpec, WasmModule


async def check_destinations(egress: Egress, specs: Sequence[ServiceSpec]) -> None:
    """Raise ForbiddenError if a limited token's `specs`, which are valid, name a denied URL or registry."""
    for service, problem in (await _denied(egress, specs)).items():
        raise ForbiddenError(f"permission denied: {display_name(service)} {problem}", hint=APPROVAL_HINT)


async def _denied(egress: Egress, specs: Sequence[ServiceSpec]) -> dict[ServiceId, str]:
    """Return the first problem of each spec that has one. Every use is checked again, so a slow lookup passes."""
    if not specs:
        return {}

    problems: dict[ServiceId, str] = {}
    deployed = {name: one.spec for name, one in egress.state().services.items()} | {one.id: one for one in specs}

    async def check(spec: ServiceSpec) -> None:
        if problem := await _auth_problem(egress, spec, deployed) or await _image_problem(egress, spec):
            problems[spec.id] = problem

    with trio.move_on_after(LOOKUP_S):
        async with trio.open_nursery() as nursery:
            for spec in specs:
                nursery.start_soon(check, spec)
    return {spec.id: problems[spec.id] for spec in specs if spec.id in problems}


async def destination_findings(egress: Egress) -> list[Finding]:
    """Return a warning for each deployed service with a denied destination."""
    denied = await _denied(egress, [one.spec for one in egress.state().services.values()])
    return [
        Finding(severity=Severity.WARNING, subject=display_name(service), message=problem, mend=APPROVAL_HINT)
        for service, problem in denied.items()
    ]


async def _auth_problem(egress: Egress, spec: ServiceSpec, deployed: dict[ServiceId, ServiceSpec]) -> str:
    for url in auth_urls(spec):
        host = url_host(url)
        is_service = host is not None and find_auth_service(deployed.values(), spec.project, host[0]) is not None
        if not is_service and (problem := await egress.url_problem(url, egress.for_auth(spec.project, url))):
            return f"cannot use forward_auth {url}: {problem}"
    return ""


async def _image_problem(egress: Egress, spec: ServiceSpec) -> str:
    source = spec.source
    if isinstance(source, WasmModule) or source.pull is PullPolicy.NEVER:
        return ""
    problem = await egress.image_problem(spec.project, source.image)
    return problem and f"has no access to image {source.image}: {problem}"
