"""Zone transfers and dynamic updates (RFC 2136), signed with TSIG."""

import socket
from functools import partial

import dns.exception
import dns.query
import dns.rcode
import dns.rdatatype
import dns.tsig
import dns.update
import dns.xfr
import dns.zone

from node.core.network.listen_addresses import split_host_port
from node.ingress.managed_dns.messages import RecordChange, RecordSet
from node.ingress.managed_dns.providers.interface import TIMEOUT_S, ProviderError, Steps, record_sets, zone_file_values
from orca.model.ingress.public_address import DnsAccount


def primary_address(account: DnsAccount) -> tuple[str, int]:
    """Return an address at which the primary name server accepts connections."""
    server = split_host_port(account.server, 53)
    assert server is not None, "the account was validated"
    try:
        with socket.create_connection(server, TIMEOUT_S) as connection:
            return connection.getpeername()[0], server[1]
    except OSError as error:
        raise ProviderError(f"cannot connect to {account.server} over TCP: {error.strerror or error}") from error


class Rfc2136:
    """A zone on a name server such as BIND or Knot."""

    def __init__(self, zone: str, account: DnsAccount) -> None:
        algorithm, _, name = account.key_id.rpartition(":")
        self._zone = zone
        self._key = dns.tsig.Key(name, account.secret, algorithm or "hmac-sha256")
        self._host, self._port = primary_address(account)

    def read(self) -> list[RecordSet]:
        zone = dns.zone.Zone(self._zone, relativize=False)
        query, _ = dns.xfr.make_query(zone, serial=None, keyring=self._key)
        try:
            dns.query.inbound_xfr(self._host, zone, query, port=self._port, timeout=TIMEOUT_S)
        except (dns.exception.DNSException, EOFError) as error:
            raise ProviderError(
                f"the zone transfer failed ({error}); check the zone's name and the key, and allow the key to transfer"
            ) from error
        return record_sets(
            (name.to_text(), dns.rdatatype.to_text(one.rdtype), one.to_text(), ttl_s)
            for name, ttl_s, one in zone.iterate_rdatas()
        )

    def steps(self, change: RecordChange) -> Steps:
        name, kind = f"{change.after.name}.", change.after.type
        update = dns.update.UpdateMessage(self._zone, keyring=self._key)
        update.absent(name, "CNAME")  # next to one, the server would ignore the update and report success
        if change.before.values:
            for value in zone_file_values(change.before):
                update.present(name, kind, value)
        else:
            update.absent(name, kind)
        update.delete(name, kind)
        for value in zone_file_values(change.after):
            update.add(name, change.after.ttl_s, kind, value)
        yield partial(self._send, update)

    def _send(self, update: dns.update.UpdateMessage) -> None:
        try:
            code = dns.query.tcp(update, self._host, TIMEOUT_S, self._port).rcode()
        except dns.tsig.PeerError:
            code = dns.rcode.NOTAUTH
        if code in {dns.rcode.NXRRSET, dns.rcode.YXRRSET}:
            raise ProviderError("the name is a CNAME, or its records changed since they were read")
        if code != dns.rcode.NOERROR:
            raise ProviderError(f"the update failed with {code.name}; allow the key to update A, AAAA and TXT records")
