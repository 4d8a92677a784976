"""Public certificate operations of the API."""

import re
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

from consensus.state.cluster import ClusterState
from consensus.state.commands import OrderNow, PutIssuer
from consensus.state.handlers.ingress.acme_orders import is_claimed
from consensus.state.queries.secrets.own_secrets import stored_id
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from node.ingress.certificates.renewal_policy import public_domains
from orca.errors import InvalidRequestError, InvalidSpecError, NotFoundError, Problem
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import ServiceId
from orca.model.ingress.certificates import CertificatesReply, CertificateView, IssuerView, UseIssuerRequest
from orca.model.secrets.references import secret_id
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

_CONTACT: Final = re.compile(r"mailto:[^\s@,?]+@[^\s@,?]+")


class CertificateService:
    """Lists and renews public certificates, and configures the CA."""

    def __init__(self, proposer: Proposer, reader: StateReader) -> None:
        self._proposer = proposer
        self._reader = reader

    def list(self) -> CertificatesReply:
        """List the public certificates that services need, by domain."""
        state, issuer = self._proposer.state, self._proposer.state.issuer
        now_ms = self._proposer.clock.wall()
        return CertificatesReply(
            observation=self._reader.observation(),
            certificates=tuple(_view(state, *one, now_ms) for one in sorted(public_domains(state).items())),
            issuer=None
            if issuer is None
            else IssuerView(
                directory=issuer.directory,
                contacts=issuer.contacts,
                agreed_at_ms=issuer.agreed_at_ms,
                agreed_by=issuer.agreed_by,
                key_id=issuer.key_id,
            ),
        )

    async def renew(self, domain: str, *, by: Author) -> CertificatesReply:
        """Order a certificate for `domain` now. Raises NotFoundError if no service needs one."""
        state = self._proposer.state
        if domain.lower() in state.orders and domain.lower() not in public_domains(state):
            raise NotFoundError(
                f"no service needs a public certificate for {domain}",
                hint='deploy a service with this domain and tls = "acme"',
            )
        command = OrderNow(
            **self._proposer.stamp(by),
            domain=domain.lower(),
        )
        await self._proposer.commit(command)
        return self.list()

    async def use(self, request: UseIssuerRequest, *, by: Author) -> CertificatesReply:
        """Set or clear the public CA. Raises InvalidRequestError."""
        _check(request)
        command = PutIssuer(
            **self._proposer.stamp(by, request.request_id),
            directory=request.directory,
            contacts=request.contacts,
            roots=request.roots,
            key_id=request.key_id,
            binding_secret=stored_id(self._proposer.state, secret_id(None, request.key_secret))
            if request.key_secret
            else None,
        )
        await self._proposer.commit(command)
        return self.list()


def check_public(state: ClusterState, specs: Sequence[ServiceSpec]) -> None:
    """Raise InvalidSpecError if a service needs a public certificate and no CA is configured."""
    if state.issuer is not None:
        return
    problems = tuple(
        Problem(
            key=f"services[{number}].ingress.acme",
            message=f"{spec.name} needs a public certificate, but no public CA is configured",
            allowed="orca certs use EMAIL --agree, once for the whole cluster",
        )
        for number, spec in enumerate(specs)
        if spec.ingress.acme
    )
    if problems:
        raise InvalidSpecError(f"{problems[0].message}; nothing was changed", problems=problems)


def _view(state: ClusterState, domain: str, service: ServiceId, now_ms: WallMs) -> CertificateView:
    order = state.orders.get(domain)
    if order is None:
        return CertificateView(domain=domain, service=service)
    return CertificateView(
        domain=domain,
        service=service,
        issuer=order.issuer,
        until_ms=order.until_ms,
        next_at_ms=order.next_at_ms,
        is_ordered=is_claimed(order, now_ms),
        failures=order.failures,
        failure=order.failure,
        failed_at_ms=order.failed_at_ms,
    )


def _check(request: UseIssuerRequest) -> None:
    if not request.directory:
        return
    try:
        place = urlsplit(request.directory)
    except ValueError:
        place = urlsplit("")
    if place.scheme != "https" or not place.hostname:
        raise InvalidRequestError(f"invalid ACME directory {request.directory[:200]!r}: must be an https:// URL")
    if not request.agree:
        raise InvalidRequestError("you must read and agree to the CA's terms of service (`agree`)", hint="add --agree")
    for contact in request.contacts:
        if not _CONTACT.fullmatch(contact):
            raise InvalidRequestError(f"invalid contact {contact[:200]!r}: expected the form mailto:ops@example.com")
    if bool(request.key_id) != bool(request.key_secret):
        raise InvalidRequestError("an external account needs both a key ID and a secret with the key")
    if request.roots:
        try:
            x509.load_pem_x509_certificates(request.roots.encode())
        except ValueError as error:
            raise InvalidRequestError("cannot parse the CA's root certificates: expected PEM") from error
