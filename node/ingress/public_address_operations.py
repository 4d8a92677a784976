"""Add and remove managed DNS zones and floating IPs. No response contains a credential."""

import re
from dataclasses import dataclass

import msgspec

from consensus.state.commands.public_address import AdoptDomain, PutFloatingIp, PutZone, RemoveFloatingIp, RemoveZone
from node.cluster.secrets import Vault
from node.core.ingress.public_address.views import Nodes, address_reply
from node.core.network.listen_addresses import split_host_port
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer, Stamp
from node.ingress.managed_dns.accounts import check_zone
from node.ingress.managed_dns.zone_session import zone_session
from orca.errors import InvalidRequestError, NotAvailableError
from orca.model.ingress.domains import pattern_of
from orca.model.ingress.public_address import PublicAddressReply, ZoneRequest
from orca.model.nodes.ingress_facts import host_address
from orca.model.secrets.references import zone_secret


@dataclass(frozen=True)
class PublicAddressOperations:
    """`nodes` is the live table of observed nodes. Changes raise InvalidRequestError or the state machine's error."""

    proposer: Proposer
    reader: StateReader
    vault: Vault
    nodes: Nodes

    def describe(self) -> PublicAddressReply:
        """Return what is published."""
        return address_reply(self.proposer.state, self.nodes, self.reader.observation())

    async def put_zone(self, name: str, request: ZoneRequest, stamp: Stamp) -> None:
        """Store a zone's settings once they have proved able to read it."""
        zone = pattern_of(name)
        ttl_s = check_zone(zone, request)
        try:
            async with zone_session() as session:
                await session.read(zone, request.account)
        except NotAvailableError as error:
            raise InvalidRequestError(f"cannot read the zone {zone}: {error.message}; nothing was stored") from error
        key_version, ciphertext = self.vault.seal(zone_secret(zone), msgspec.json.encode(request.account))
        command = PutZone(
            **stamp,
            zone=zone,
            provider=request.account.provider,
            ttl_s=ttl_s,
            allow_private=request.allow_private,
            key_version=key_version,
            ciphertext=ciphertext,
        )
        await self.proposer.commit(command)

    async def remove_zone(self, name: str, stamp: Stamp) -> None:
        """Stop managing a zone."""
        await self.proposer.commit(RemoveZone(**stamp, zone=pattern_of(name)))

    async def adopt(self, domain: str, stamp: Stamp) -> None:
        """Have the leader take over the records of a domain."""
        await self.proposer.commit(AdoptDomain(**stamp, pattern=pattern_of(domain)))

    async def put_floating_ip(self, text: str, interface: str, stamp: Stamp) -> None:
        """Add a floating IP."""
        address = host_address(text)
        if address is None:
            raise InvalidRequestError(
                f"invalid floating IP {text[:80]!r}: must be an IP address that other hosts can reach, without a prefix"
            )
        if interface == "lo" or not re.fullmatch(r"[\w.-]{0,15}", interface, re.ASCII):
            raise InvalidRequestError(f"invalid interface {interface[:80]!r}: must be a name such as eth0")
        for node, record in self.proposer.state.nodes.items():
            facts = self.nodes[node].ingress if node in self.nodes else None
            mesh = split_host_port(record.addresses.mesh)
            if (mesh and mesh[0] == address) or (facts and address in facts.addresses):
                raise InvalidRequestError(f"{address} is the address of node {record.name}; choose an unused one")
        await self.proposer.commit(PutFloatingIp(**stamp, floating_ip=address, interface=interface))

    async def remove_floating_ip(self, text: str, stamp: Stamp) -> None:
        """Remove a floating IP."""
        await self.proposer.commit(RemoveFloatingIp(**stamp, floating_ip=host_address(text) or text))
