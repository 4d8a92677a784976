"""Decide at a deploy which domains get a public certificate and a redirect without a setting. No I/O.

A domain gets them if it is public and new, and the cluster has a public CA. The decision is stored in the spec and kept
at later deploys. So neither an upgrade nor `orca certs use` changes a site that already works, perhaps behind a CDN or
for clients that have no TLS.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.managed_domains import zone_of
from consensus.state.queries.services.served_specs import specs_with_domains
from consensus.state.records.services import ServiceRecord
from consensus.state.schema_changes import SchemaChange
from node.proxy.routing.route_table import normalize_host
from orca.model.ids import ProjectName, service_id
from orca.model.spec.ingress import IngressSpec, why_not_public
from orca.model.spec.service import ServiceSpec

_RESERVED_SUFFIXES: Final = (".test", ".corp", ".home")
"""Only a private ACME server certifies these names, so they need `tls = "acme"`."""


def with_automatic_https(
    state: ClusterState, specs: Sequence[ServiceSpec], *, new_preview_source: ProjectName | None, is_confined: bool
) -> tuple[ServiceSpec, ...]:
    """Fill in `ingress.automatic_domains`. A deploy `is_confined` if its token is limited to some projects."""
    if state.schema < SchemaChange.AUTOMATIC_HTTPS:
        return tuple(map(_without_opt_outs, specs))
    if not any(spec.routes for spec in specs):
        return tuple(specs)

    deployed = [spec for record in state.service_table.where(_has_routes) for spec in specs_with_domains(record)]
    replaced = {spec.id for spec in specs}
    served = _domains_of(deployed)
    automatic = {domain for spec in deployed for domain in spec.ingress.automatic_domains}

    # A domain has one certificate, whichever services share its paths.
    remaining = [*specs, *(spec for spec in deployed if spec.id not in replaced)]
    opted_out = _domains_of(spec for spec in remaining if _declines_public_ca(spec.ingress))
    # To remove a `tls` setting is to ask for the default.
    reset = _domains_of(spec for spec in deployed if _sets_tls(spec.ingress))
    reset -= _domains_of(spec for spec in remaining if _sets_tls(spec.ingress))

    def is_automatic(spec: ServiceSpec, domain: str) -> bool:
        if domain in opted_out:
            return False
        if domain in automatic:
            return True
        if state.issuer is None or (domain in served and domain not in reset):
            return False
        if spec.ingress.acme:
            return True
        return _can_be_certified(state, domain, is_confined) and _follows_source(state, spec, new_preview_source)

    decided = []
    for spec in specs:
        domains = tuple(domain for domain in sorted(_domains_of([spec])) if is_automatic(spec, domain))
        decided.append(replace(spec, ingress=replace(spec.ingress, automatic_domains=domains)) if domains else spec)
    return tuple(decided)


def _without_opt_outs(spec: ServiceSpec) -> ServiceSpec:
    """Leave out what the previous release's nodes do not know. Until they are upgraded, nothing is automatic."""
    return replace(spec, ingress=replace(spec.ingress, declines_redirect=False, uses_ingress_ca=False))


def _can_be_certified(state: ClusterState, domain: str, is_confined: bool) -> bool:
    if why_not_public(domain) or domain.endswith(_RESERVED_SUFFIXES) or "_" in domain:
        return False
    # A wildcard needs a DNS challenge, and only an admin's deploy may have Orca write one.
    return not domain.startswith("*.") or (zone_of(state, domain) is not None and not is_confined)


def _follows_source(state: ClusterState, spec: ServiceSpec, new_preview_source: ProjectName | None) -> bool:
    """Return False for the preview of a service that does without the public CA, whose names may be unreachable."""
    preview = state.project_copies.get(spec.project)
    source = new_preview_source or (None if preview is None else preview.source)
    original = None if source is None else state.services.get(service_id(source, spec.name))
    if original is None or not original.spec.routes:
        return True
    return original.spec.ingress.acme or bool(original.spec.ingress.automatic_domains)


def _domains_of(specs: Iterable[ServiceSpec]) -> set[str]:
    return {normalize_host(route.domain) for spec in specs for route in spec.routes if route.domain is not None}


def _declines_public_ca(ingress: IngressSpec) -> bool:
    return ingress.tls is not None or ingress.passes_tls or ingress.uses_ingress_ca


def _sets_tls(ingress: IngressSpec) -> bool:
    return ingress.acme or _declines_public_ca(ingress)


def _has_routes(record: ServiceRecord) -> bool:
    return any(spec.routes for spec in specs_with_domains(record))
