"""Certificates from a public CA: `/v1/certificates`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import ProjectQuery
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.ingress.certificates.acme_api_operations import CertificateService
from orca.errors import InvalidRequestError
from orca.model.ingress.certificates import CertificatesReply, UseIssuerRequest

_route: Final = partial(route, tag="trust")


@dataclass(frozen=True)
class CertificateEndpoints:
    """Endpoints that list and renew public certificates and configure the CA."""

    certificates: CertificateService

    @_route(
        "GET",
        "/v1/certificates",
        Permission(VIEWER, Scope.LIST),
        summary="List public certificates with their expiry, next renewal and last failure",
    )
    async def list_certificates(self, call: Call[ProjectQuery, NoBody]) -> CertificatesReply:
        reply, caller = self.certificates.list(), call.caller
        shown = tuple(
            one for one in reply.certificates if one.service is not None and caller.can_access_service(one.service)
        )
        return msgspec.structs.replace(reply, certificates=shown)

    @_route(
        "PUT",
        "/v1/certificates/issuer",
        Permission(ADMIN, Scope.CLUSTER, action="put_issuer"),
        summary="Set the public CA and agree to its terms, or clear it",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def use_issuer(self, call: Call[NoQuery, UseIssuerRequest]) -> CertificatesReply:
        return await self.certificates.use(call.body, by=call.author)

    @_route(
        "POST",
        "/v1/certificates/{domain}/renew",
        Permission(ADMIN, Scope.CLUSTER, action="order_now"),
        summary="Renew a certificate now, even if it is not due",
        errors=(*CHANGE_ERRORS,),
        variables={"domain": "the certificate's domain"},
    )
    async def renew(self, call: Call[NoQuery, NoBody]) -> CertificatesReply:
        """Respond once the renewal is scheduled; the order takes a few more seconds."""
        return await self.certificates.renew(call.path["domain"], by=call.author)
