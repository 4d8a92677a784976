"""Parse DNS queries and build responses (RFC 1035 §4) with `dnslib`."""

import struct
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import dnslib
from dnslib import dns

TTL_S: Final = 1
"""Short, because an alias can move to another service."""
NAME_BYTES_MAX: Final = 253
LABEL_BYTES_MAX: Final = 63
"""RFC 1035 §2.3.4. `dnslib` parses longer names but then fails to encode them in the response."""
UDP_BYTES: Final = 512
EDNS_BYTES_MAX: Final = 4096
TCP_BYTES: Final = 65_535
_RECORD_BYTES: Final = 16
"""An address record whose name is a pointer to the question."""
_OPT: Final = struct.Struct("!3sH6x")
"""An EDNS record (RFC 6891 §6.1.2): the root name and its type, then the largest response that its sender accepts."""
_OPT_START: Final = b"\0\0\x29"


class Question(NamedTuple):
    """A DNS question. `name` is lower case without the trailing dot; `header` and `body` are `dnslib` objects.

    `edns_bytes` is the size that an EDNS client accepts over UDP, and 0 for other clients.
    """

    name: str
    is_address: bool
    header: Any
    body: Any
    is_tcp: bool = False
    edns_bytes: int = 0

    @property
    def is_about_host(self) -> bool:
        """Whether it asks for an IPv4 or IPv6 address."""
        return self.body.qtype in (dnslib.QTYPE.A, dnslib.QTYPE.AAAA)

    @property
    def is_reverse(self) -> bool:
        """Whether it asks for the name of an address."""
        return self.body.qtype == dnslib.QTYPE.PTR and self.name.endswith(".in-addr.arpa")


def read_question(packet: bytes, *, is_tcp: bool = False) -> Question | None:
    """Parse a query; None unless it has exactly one valid question."""
    try:
        buffer = dns.DNSBuffer(packet)
        header = dns.DNSHeader.parse(buffer)
        if header.qr or header.opcode or header.q != 1:
            return None
        body = dns.DNSQuestion.parse(buffer)
        name = str(body.qname).rstrip(".").lower()
    except dns.DNSError, ValueError, LookupError, RecursionError:  # the last one: a compression pointer loop
        return None
    if len(body.qname) > NAME_BYTES_MAX or any(len(label) > LABEL_BYTES_MAX for label in body.qname.label):
        return None
    start, size = _OPT.unpack(packet[buffer.offset :][: _OPT.size].ljust(_OPT.size, b"\0"))
    edns_bytes = min(max(size, UDP_BYTES), EDNS_BYTES_MAX) if header.ar and start == _OPT_START else 0
    return Question(name, body.qtype == dnslib.QTYPE.A, header, body, is_tcp, edns_bytes)


def answer(question: Question, addresses: Sequence[str] | None) -> bytes:
    """Build an authoritative response with `addresses`, or NXDOMAIN if they are None.

    The query's ID picks the first address, which spreads the clients that use only that. A response that is too large
    has the addresses that fit, and tells the client to ask again over TCP.
    """
    reply = _reply_to(question, is_final=True)
    if addresses is None:
        reply.header.rcode = dnslib.RCODE.NXDOMAIN
    elif question.is_address and addresses:
        limit = TCP_BYTES if question.is_tcp else question.edns_bytes or UDP_BYTES
        fitting = (limit - len(reply.pack())) // _RECORD_BYTES
        reply.header.tc = int(len(addresses) > fitting and not question.is_tcp)
        first = question.header.id % len(addresses)
        for address in [*addresses[first:], *addresses[:first]][:fitting]:
            reply.add_answer(dnslib.RR(question.body.qname, dnslib.QTYPE.A, rdata=dnslib.A(address), ttl=TTL_S))
    return bytes(reply.pack())


def answer_reverse(question: Question, host_names: Sequence[str]) -> bytes:
    """Build an authoritative response to a reverse lookup. It omits a name that DNS cannot carry."""
    reply = _reply_to(question, is_final=True)
    for name in host_names:
        if len(name) <= NAME_BYTES_MAX and all(0 < len(label) <= LABEL_BYTES_MAX for label in name.split(".")):
            reply.add_answer(dnslib.RR(question.body.qname, dnslib.QTYPE.PTR, rdata=dnslib.PTR(name), ttl=TTL_S))
    return bytes(reply.pack())


def pass_by(question: Question) -> bytes:
    """Build a SERVFAIL response, so that the client tries its next resolver."""
    reply = _reply_to(question, is_final=False)
    reply.header.rcode = dnslib.RCODE.SERVFAIL
    return bytes(reply.pack())


def _reply_to(question: Question, *, is_final: bool) -> Any:
    header = dns.DNSHeader(id=question.header.id, bitmap=question.header.bitmap, qr=1, ra=1, aa=int(is_final))
    extra = [dnslib.EDNS0(udp_len=EDNS_BYTES_MAX)] if question.edns_bytes else []
    return dnslib.DNSRecord(header, q=question.body, ar=extra)
