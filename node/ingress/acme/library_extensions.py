"""What the `acme` library lacks: TLS-ALPN-01, renewals that name their predecessor, and the pauses a CA asks for."""

import time
from datetime import datetime, timedelta
from email.utils import mktime_tz, parsedate_tz
from typing import Any, Final

import josepy
import requests
from acme import challenges, client, errors, messages
from cryptography import x509

from orca.version import VERSION

RESPONSE_S: Final = 30
NONCE_ROUNDS_MAX: Final = 5
"""The library tries two nonces in each round. A CA may reject any of them, and Pebble does so on purpose."""
PAUSE_S_MAX: Final = 7 * 86_400.0
"""Rate limits last a week at most."""
POLL_PAUSE_S_MAX: Final = 20.0
"""An order has only minutes, so a long pause would abandon a certificate that the CA is about to issue."""


@challenges.ChallengeResponse.register
class _TlsAlpnResponse(challenges.KeyAuthorizationChallengeResponse):
    typ = "tls-alpn-01"


@challenges.Challenge.register
class _TlsAlpn(challenges.KeyAuthorizationChallenge):
    """TLS-ALPN-01 (RFC 8737). The proxy makes its certificate from the key authorization."""

    response_cls = _TlsAlpnResponse
    typ = _TlsAlpnResponse.typ

    def validation(self, account_key: josepy.JWK, **_: Any) -> str:
        return self.key_authorization(account_key)


class _RenewalOrder(messages.NewOrder):
    replaces: str = josepy.field("replaces")


class Client(client.ClientV2):
    """The library's client, which compares the date in a Retry-After with local time as if that were UTC."""

    @classmethod
    def retry_after(cls, response: requests.Response, default: int) -> datetime:
        """Return the local time at which to poll again. `default` is also the shortest pause, in seconds."""
        pause_s = min(_asked_pause_s(response), POLL_PAUSE_S_MAX)
        return datetime.now() + timedelta(seconds=max(default, pause_s))


def _asked_pause_s(response: requests.Response) -> float:
    """Return the seconds in the Retry-After of `response`, or 0."""
    asked = response.headers.get("Retry-After", "").strip()
    if asked.isdecimal():
        return min(float(asked), PAUSE_S_MAX)
    retry_at = parsedate_tz(asked)
    if retry_at is None:
        return 0.0

    # The date is on the CA's clock, which this host's may not agree with.
    sent_at = parsedate_tz(response.headers.get("Date", ""))
    now = time.time() if sent_at is None else mktime_tz(sent_at)
    return min(max(0.0, mktime_tz(retry_at) - now), PAUSE_S_MAX)


class Network(client.ClientNetwork):
    """The connection to a CA. A new order names the certificate with the ID `replaces`, if that is set."""

    def __init__(self, key: josepy.JWK, roots_path: str | None) -> None:
        # The library passes `verify_ssl` on to `requests`, which also takes the path of a file of roots.
        verify: Any = roots_path or True
        super().__init__(key, alg=josepy.ES256, verify_ssl=verify, user_agent=f"orca/{VERSION}", timeout=RESPONSE_S)
        self.replaces = ""
        self.last_response: requests.Response | None = None
        self.session.hooks["response"].append(self._remember)
        del self.session.adapters["http://"]  # RFC 8555 §6.1 requires HTTPS

    def _remember(self, response: requests.Response, **_: Any) -> None:
        self.last_response = response

    def retry_after_s(self) -> float:
        """Return the pause before the next order that the last response asked for, or 0. The library's errors lack it.

        In a successful response, Retry-After only says when to poll that resource again (RFC 8555 §7.4, §7.5.1).
        """
        if self.last_response is None or self.last_response.ok:
            return 0.0
        return _asked_pause_s(self.last_response)

    def post(self, url: str, body: Any, **options: Any) -> requests.Response:
        """Send a signed request."""
        if isinstance(body, messages.NewOrder) and self.replaces:
            # Naming the predecessor (RFC 9773 §5) may exempt a renewal from the CA's rate limits.
            renewal = _RenewalOrder(identifiers=body.identifiers, replaces=self.replaces)
            try:
                return self._post_with_nonce(url, renewal, options)
            except errors.Error as error:
                # Only `alreadyReplaced` is specified. For a certificate of another account or CA, the error varies.
                if isinstance(error, messages.Error) and error.code == "rateLimited":
                    raise
        return self._post_with_nonce(url, body, options)

    def _post_with_nonce(self, url: str, body: Any, options: dict[str, Any]) -> requests.Response:
        for _ in range(NONCE_ROUNDS_MAX - 1):
            try:
                return super().post(url, body, **options)
            except messages.Error as error:
                if error.code != "badNonce":
                    raise
        return super().post(url, body, **options)


def certificate_id(leaf: x509.Certificate) -> str:
    """Return the ID of `leaf` (RFC 9773 §4.1); empty if it has no authority key identifier."""
    try:
        signer = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    except x509.ExtensionNotFound:
        return ""
    serial = leaf.serial_number
    # As in DER, where a leading 1 bit would make the number negative.
    content = serial.to_bytes(serial.bit_length() // 8 + 1, "big")
    return f"{josepy.encode_b64jose(signer)}.{josepy.encode_b64jose(content)}" if signer else ""
