"""Managed DNS zones and floating IPs: `/v1/public-address`."""

from dataclasses import dataclass
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.cluster.endpoints.secrets import forward_to_member
from node.cluster.secrets import SecretControl
from node.ingress.public_address_operations import PublicAddressOperations
from orca.errors import InvalidRequestError
from orca.model.ids import RequestId
from orca.model.ingress.public_address import FloatingIpRequest, PublicAddressReply, ZoneRequest

_DOMAIN: Final = {"domain": "The domain of a route"}
_ADDRESS: Final = {"address": "An IPv4 or IPv6 address"}
_route: Final = partial(route, tag="deploys", variables={"zone": "The name of a DNS zone"})


class AddressChangeQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Query parameters of the changes without a body."""

    request_id: Annotated[RequestId | None, Meta(description="makes a retry safe")] = None


@dataclass(frozen=True)
class PublicAddressEndpoints:
    """Routes that show and change how clients find the cluster."""

    operations: PublicAddressOperations
    secrets: SecretControl

    @_route(
        "GET",
        "/v1/public-address",
        Permission(VIEWER, Scope.CLUSTER),
        summary="Show managed DNS records and floating IPs",
    )
    async def get_public_address(self, _call: Call[NoQuery, NoBody]) -> PublicAddressReply:
        return self.operations.describe()

    @_route(
        "PUT",
        "/v1/public-address/zones/{zone}",
        Permission(ADMIN, Scope.CLUSTER, action="put_zone"),
        summary="Manage a DNS zone, or replace its settings",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def put_zone(self, call: Call[NoQuery, ZoneRequest]) -> PublicAddressReply:
        stamp = self.operations.proposer.stamp(call.author, call.body.request_id)
        zone, request = call.path["zone"], call.body
        if reply := await forward_to_member(call, self.secrets, lambda one: one.about_address.put_zone(zone, request)):
            return reply
        await self.operations.put_zone(zone, request, stamp)
        return self.operations.describe()

    @_route(
        "DELETE",
        "/v1/public-address/zones/{zone}",
        Permission(ADMIN, Scope.CLUSTER, action="remove_zone"),
        summary="Stop managing a DNS zone; its records stay",
        errors=CHANGE_ERRORS,
    )
    async def remove_zone(self, call: Call[AddressChangeQuery, NoBody]) -> PublicAddressReply:
        stamp = self.operations.proposer.stamp(call.author, call.query.request_id)
        await self.operations.remove_zone(call.path["zone"], stamp)
        return self.operations.describe()

    @_route(
        "POST",
        "/v1/public-address/domains/{domain}/adopt",
        Permission(ADMIN, Scope.CLUSTER, action="adopt_domain"),
        summary="Take over the A and AAAA records of a routed domain",
        errors=CHANGE_ERRORS,
        variables=_DOMAIN,
    )
    async def adopt_domain(self, call: Call[AddressChangeQuery, NoBody]) -> PublicAddressReply:
        stamp = self.operations.proposer.stamp(call.author, call.query.request_id)
        await self.operations.adopt(call.path["domain"], stamp)
        return self.operations.describe()

    @_route(
        "PUT",
        "/v1/public-address/floating-ips/{address}",
        Permission(ADMIN, Scope.CLUSTER, action="put_floating_ip"),
        summary="Add a floating IP",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
        variables=_ADDRESS,
    )
    async def put_floating_ip(self, call: Call[NoQuery, FloatingIpRequest]) -> PublicAddressReply:
        stamp = self.operations.proposer.stamp(call.author, call.body.request_id)
        await self.operations.put_floating_ip(call.path["address"], call.body.interface, stamp)
        return self.operations.describe()

    @_route(
        "DELETE",
        "/v1/public-address/floating-ips/{address}",
        Permission(ADMIN, Scope.CLUSTER, action="remove_floating_ip"),
        summary="Remove a floating IP",
        errors=CHANGE_ERRORS,
        variables=_ADDRESS,
    )
    async def remove_floating_ip(self, call: Call[AddressChangeQuery, NoBody]) -> PublicAddressReply:
        stamp = self.operations.proposer.stamp(call.author, call.query.request_id)
        await self.operations.remove_floating_ip(call.path["address"], stamp)
        return self.operations.describe()
