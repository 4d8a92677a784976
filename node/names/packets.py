"""Questions and answers on the wire (RFC 1035 §4), by `dnslib`."""

from collections.abc import Iterable
from ipaddress import IPv4Address
from typing import Any, Final, NamedTuple

import dnslib
from dnslib import dns

TTL_S: Final = 1
"""Short, because an alias can move to another service."""
NAME_BYTES_MAX: Final = 253
LABEL_BYTES_MAX: Final = 63
"""RFC 1035 §2.3.4. `dnslib` reads longer ones, and then refuses to write them into the answer."""


class Question(NamedTuple):
    """One question. `name` is in lower case, without the dot at its end; `header` and `body` are `dnslib`'s."""

    name: str
    is_address: bool
    header: Any
    body: Any


def read_question(packet: bytes) -> Question | None:
    """The question in `packet`; None when there is none, or more than one. What else is in it is not read."""
    try:
        buffer = dns.DNSBuffer(packet)
        header = dns.DNSHeader.parse(buffer)
        if header.qr or header.opcode or header.q != 1:
            return None
        body = dns.DNSQuestion.parse(buffer)
        name = str(body.qname).rstrip(".").lower()
    except (dns.DNSError, ValueError, LookupError, RecursionError):  # the last: pointers that lead in a circle
        return None
    if len(body.qname) > NAME_BYTES_MAX or any(len(label) > LABEL_BYTES_MAX for label in body.qname.label):
        return None
    return Question(name, body.qtype == dnslib.QTYPE.A, header, body)


def answer(question: Question, addresses: Iterable[IPv4Address] | None) -> bytes:
    """`addresses` of the name; None: there is no such name. Nobody else knows better."""
    reply = _reply_to(question, is_final=True)
    if addresses is None:
        reply.header.rcode = dnslib.RCODE.NXDOMAIN
    elif question.is_address:
        for address in addresses:
            reply.add_answer(dnslib.RR(question.body.qname, dnslib.QTYPE.A, rdata=dnslib.A(str(address)), ttl=TTL_S))
    return bytes(reply.pack())


def pass_by(question: Question) -> bytes:
    """Cannot be told from here: whoever asked goes on to the next resolver."""
    reply = _reply_to(question, is_final=False)
    reply.header.rcode = dnslib.RCODE.SERVFAIL
    return bytes(reply.pack())


def _reply_to(question: Question, *, is_final: bool) -> Any:
    header = dns.DNSHeader(id=question.header.id, bitmap=question.header.bitmap, qr=1, ra=1, aa=int(is_final))
    return dnslib.DNSRecord(header, q=question.body)
