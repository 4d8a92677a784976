"""Certificates from a public CA: `/v1/certificates`."""

from dataclasses import dataclass

import msgspec

from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.ingress.certificates.acme_api_operations import CertificateService
from orca.errors import (
    InvalidRequestError,
)
from orca.model.certificate_view import CertificatesReply, UseIssuerRequest


@dataclass(frozen=True)
class CertificateEndpoints:
    """Endpoints that list and renew public certificates and configure the CA."""

    certificates: CertificateService

    @route(
        "GET",
        "/v1/certificates",
        Permission(VIEWER, Scope.LIST),
        summary="List public certificates with their expiry, next renewal and last failure",
        tag="trust",
        reply=CertificatesReply,
    )
    async def list_certificates(self, call: Call[NoQuery, NoBody]) -> CertificatesReply:
        reply, caller = self.certificates.list(), call.caller
        shown = tuple(
            one for one in reply.certificates if one.service is not None and caller.can_access_service(one.service)
        )
        return msgspec.structs.replace(reply, certificates=shown)

    @route(
        "PUT",
        "/v1/certificates/issuer",
        Permission(ADMIN, Scope.CLUSTER, action="put_issuer"),
        summary="Set the public CA and agree to its terms, or clear it",
        tag="trust",
        reply=CertificatesReply,
        body=BodyKind.JSON,
        request=UseIssuerRequest,
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def use_issuer(self, call: Call[NoQuery, UseIssuerRequest]) -> CertificatesReply:
        return await self.certificates.use(call.body, by=call.author)

    @route(
        "POST",
        "/v1/certificates/{domain}/renew",
        Permission(ADMIN, Scope.CLUSTER, action="order_now"),
        summary="Renew a certificate now, even if it is not due",
        tag="trust",
        reply=CertificatesReply,
        errors=(*CHANGE_ERRORS,),
        variables={"domain": "the certificate's domain"},
    )
    async def renew(self, call: Call[NoQuery, NoBody]) -> CertificatesReply:
        """Respond once the renewal is scheduled; the order takes a few more seconds."""
        return await self.certificates.renew(call.path["domain"], by=call.author)
