"""ACME Renewal Information (RFC 9773), by which a CA requests early renewal, as before a mass revocation."""

from datetime import datetime

import msgspec
from cryptography import x509

from node.ingress.acme.jws_and_csr import base64url
from orca.errors import PeerProtocolError
from orca.model.units import WallMs


class _Window(msgspec.Struct, frozen=True):
    start: datetime
    end: datetime


class _RenewalInfo(msgspec.Struct, frozen=True, rename="camel"):
    suggested_window: _Window


class _Directory(msgspec.Struct, frozen=True, rename="camel"):
    renewal_info: str = ""


def certificate_id(leaf: x509.Certificate) -> str:
    """Return the ID of `leaf` (RFC 9773 §4.1); empty if it has no authority key identifier."""
    try:
        signer = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    except x509.ExtensionNotFound:
        return ""
    serial = leaf.serial_number
    # As in DER, where a leading 1 bit would make the number negative.
    content = serial.to_bytes(serial.bit_length() // 8 + 1, "big")
    return f"{base64url(signer)}.{base64url(content)}" if signer else ""


def read_renewal_url(directory: bytes) -> str:
    """Return the `renewalInfo` URL of a directory; empty if it has none. Raises PeerProtocolError."""
    try:
        return msgspec.json.decode(directory, type=_Directory).renewal_info
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise PeerProtocolError(f"cannot parse the CA's directory: {error}") from error


def read_window(answer: bytes) -> WallMs:
    """Return the start of the suggested renewal window. Raises PeerProtocolError."""
    try:
        start = msgspec.json.decode(answer, type=_RenewalInfo).suggested_window.start
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise PeerProtocolError(f"cannot parse the CA's renewal information: {error}") from error
    if start.tzinfo is None:
        raise PeerProtocolError("the CA's renewal window has no time zone")
    return WallMs(int(start.timestamp() * 1000))
