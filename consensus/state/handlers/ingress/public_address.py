"""Handle managed DNS zones and floating IPs."""

from typing import Final, assert_never

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import EncryptedEntry, PutSecrets
from consensus.state.commands.public_address import (
    AdoptDomain,
    PublicAddressCommand,
    PutFloatingIp,
    PutZone,
    RemoveFloatingIp,
    RemoveZone,
    ReportZone,
)
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch,
)
from consensus.state.handlers.secrets import apply_secret
from consensus.state.queries.ingress.managed_domains import routed_domains, zone_of
from consensus.state.records.public_address import FloatingIpRecord, ZoneRecord
from orca.model.ids import StateRevision
from orca.model.secrets.references import zone_secret

ZONES_MAX: Final = 100
FLOATING_IPS_MAX: Final = 8


def apply_public_address(state: ClusterState, at: StateRevision, command: PublicAddressCommand) -> HandlerResult:
    """Apply a command for a zone or a floating IP."""
    match command:
        case PutZone():
            _put_zone(state, at, command)
        case RemoveZone():
            del state.dns_zones[_zone(state, command.zone).name]
            state.secrets.pop(zone_secret(command.zone), None)
        case AdoptDomain():
            _adopt(state, at, command.pattern)
        case ReportZone():
            _report(state, command)
        case PutFloatingIp():
            address = command.floating_ip
            check_text("the address", address)
            check_text("the interface", command.interface, may_be_empty=True)
            if address not in state.floating_ips:
                check_capacity("floating IPs", len(state.floating_ips), FLOATING_IPS_MAX, "remove one")
            state.floating_ips[address] = FloatingIpRecord(address=address, interface=command.interface)
        case RemoveFloatingIp():
            if state.floating_ips.pop(command.floating_ip, None) is None:
                raise CommandRejected(
                    "not_found", f"{command.floating_ip[:80]} is not a floating IP; see `orca address`"
                )
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def _zone(state: ClusterState, name: str) -> ZoneRecord:
    if name not in state.dns_zones:
        raise CommandRejected("not_found", f"{name[:253]} is not a managed zone; see `orca address`")
    return state.dns_zones[name]


def _put_zone(state: ClusterState, at: StateRevision, command: PutZone) -> None:
    check_text("the zone", command.zone)
    known = state.dns_zones.get(command.zone)
    if known is None:
        check_capacity("zones", len(state.dns_zones), ZONES_MAX, "remove one")
    entry = EncryptedEntry(
        secret=zone_secret(command.zone), key_version=command.key_version, ciphertext=command.ciphertext
    )
    put = PutSecrets(request_id=command.request_id, at_ms=command.at_ms, actor=command.actor, entries=(entry,))
    apply_secret(state, at, put)
    zone = ZoneRecord(
        name=command.zone,
        provider=command.provider,
        ttl_s=command.ttl_s,
        version=at,
        allow_private=command.allow_private,
    )
    if known is not None:
        zone = replace(zone, adopting=known.adopting, domains=known.domains, epoch=known.epoch)
    state.dns_zones[zone.name] = zone


def _adopt(state: ClusterState, at: StateRevision, domain: str) -> None:
    check_text("the domain", domain)
    zone = zone_of(state, domain)
    if zone is None:
        raise CommandRejected("not_found", f"{domain} is in no managed zone; add one with `orca address zone add`")
    routed = routed_domains(state, zone)
    if domain not in routed:
        raise CommandRejected("not_found", f"no service has a route for {domain}; deploy one first")
    adopting = tuple(one for one in routed if one == domain or one in zone.adopting)
    state.dns_zones[zone.name] = replace(zone, adopting=adopting, version=at, failure="")


def _report(state: ClusterState, command: ReportZone) -> None:
    zone = state.dns_zones.get(command.zone)
    check_text("the failure", command.failure, length_max=TEXT_MAX, may_be_empty=True)
    if zone is None or command.version != zone.version:
        return  # the leader repeats the update with the new settings
    zone = replace(zone, failure=command.failure, reported_version=command.version)
    if not command.failure:
        routed = routed_domains(state, zone)
        domains = {domain: status for domain, status in command.domains.items() if domain in routed}
        zone = replace(zone, domains=domains, adopting=(), epoch=command.epoch)
    state.dns_zones[zone.name] = zone
