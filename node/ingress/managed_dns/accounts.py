"""Validate the settings of a zone. No error quotes a credential."""

import base64
import re
from typing import Final

from node.core.network.listen_addresses import split_host_port
from orca.errors import InvalidRequestError
from orca.model.ingress.public_address import DnsAccount, DnsProvider, ZoneRequest

TTL_S: Final = 10
TTL_S_MAX: Final = 3600
_TTL_S_MIN: Final = {DnsProvider.CLOUDFLARE: 60, DnsProvider.HETZNER: 60}
_LABEL: Final = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_TSIG_KEY: Final = re.compile(r"(?:hmac-sha(?:1|224|256|384|512):)?[\w.-]{1,253}", re.ASCII)
_URL: Final = re.compile(r"(?:https://[\w.-]+|http://127\.0\.0\.1)(?::\d{1,5})?(?:/[\w./-]*)?", re.ASCII)


def check_zone(zone: str, request: ZoneRequest) -> int:
    """Return the zone's TTL. Raises InvalidRequestError."""
    if len(zone) > 240 or not re.fullmatch(rf"(?:{_LABEL}\.)*(?=[a-z]){_LABEL}", zone):
        raise InvalidRequestError(f"invalid zone {zone[:80]!r}: must be an ASCII domain name such as example.com")
    provider = request.account.provider
    if problem := _account_problem(request.account):
        raise InvalidRequestError(f"invalid {provider.value} settings for {zone}: {problem}")
    least = _TTL_S_MIN.get(provider, 1)
    ttl_s = max(TTL_S, least) if request.ttl_s is None else request.ttl_s
    if not least <= ttl_s <= TTL_S_MAX:
        raise InvalidRequestError(f"invalid TTL {ttl_s}: must be {least} to {TTL_S_MAX} seconds with {provider.value}")
    return ttl_s


def _account_problem(account: DnsAccount) -> str:
    if not re.fullmatch(r"[!-~]{8,1000}", account.secret):
        return "the secret must be one word of 8 to 1000 ASCII characters; pass only the token or key"
    if account.provider is DnsProvider.RFC2136:
        return _tsig_problem(account)
    if account.server and not _URL.fullmatch(account.server):
        return "--server must be the https:// URL of the API; omit it for the default"
    if account.provider is DnsProvider.ROUTE53:
        return "" if re.fullmatch(r"[A-Za-z0-9]{1,128}", account.key_id) else "--key-id must be the access key ID"
    return "only an API token is needed; omit --key-id" if account.key_id else ""


def _tsig_problem(account: DnsAccount) -> str:
    server = split_host_port(account.server, 53) if re.fullmatch(r"[\w.:\[\]-]{1,260}", account.server) else None
    if server is None or not server[1]:
        return "--server must be the primary name server, as HOST or HOST:PORT"
    if not _TSIG_KEY.fullmatch(account.key_id):
        return "--key-id must be the TSIG key, as NAME or as ALGORITHM:NAME such as hmac-sha512:orca"
    try:
        base64.b64decode(account.secret, validate=True)
    except ValueError:
        return "the TSIG secret must be in base64"
    return ""
