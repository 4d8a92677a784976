"""API calls for managed DNS zones and floating IPs."""

from typing import Final
from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.model.ingress.public_address import FloatingIpRequest, PublicAddressReply, ZoneRequest

_PATH: Final = "/v1/public-address"
_PUT_TIMEOUT_S: Final = 60.0


class PublicAddressCalls(CallGroup):
    """Public address operations; see `NodeClient.about_address`."""

    async def get(self) -> PublicAddressReply:
        """Return what is published."""
        return await self._call("GET", _PATH, PublicAddressReply)

    async def put_zone(self, zone: str, request: ZoneRequest) -> PublicAddressReply:
        """Manage a zone, or replace its settings."""
        return await self._write("PUT", _path("zones", zone), PublicAddressReply, request, timeout_s=_PUT_TIMEOUT_S)

    async def remove_zone(self, zone: str) -> PublicAddressReply:
        """Stop managing a zone."""
        return await self._write("DELETE", _path("zones", zone), PublicAddressReply)

    async def adopt(self, domain: str) -> PublicAddressReply:
        """Take over the records of a domain."""
        return await self._write("POST", _path("domains", domain) + "/adopt", PublicAddressReply)

    async def put_floating_ip(self, address: str, interface: str = "") -> PublicAddressReply:
        """Add a floating IP."""
        target = _path("floating-ips", address)
        request = FloatingIpRequest(interface=interface)
        return await self._write("PUT", target, PublicAddressReply, request, timeout_s=_PUT_TIMEOUT_S)

    async def remove_floating_ip(self, address: str) -> PublicAddressReply:
        """Remove a floating IP."""
        return await self._write("DELETE", _path("floating-ips", address), PublicAddressReply)


def _path(kind: str, name: str) -> str:
    return f"{_PATH}/{kind}/{quote(name, safe='')}"
