"""The ACME order flow (RFC 8555 §7.1) as a state machine. No I/O.

The steps have a fixed order, so they are written as one generator: `_order` yields effects and is resumed with the
responses. The driver does all waiting and networking.
"""

from collections.abc import Generator, Iterable
from typing import Any, ClassVar, Final, TypeAlias, TypeVar

import msgspec

from node.core.acme_challenge import ChallengeResponse, ChallengeType
from node.ingress.acme.jws_and_csr import AccountKey, base64url
from orca.errors import OrcaError, PeerProtocolError

T = TypeVar("T")
NONCES_MAX: Final = 10
"""Attempts per request when its nonce is rejected; Pebble rejects some on purpose."""
POLLS_MAX: Final = 30
POLL_FIRST_S: Final = 0.5
POLL_MAX_S: Final = 10.0
RETRY_AFTER_MAX_S: Final = 30.0
"""Longest Retry-After to honour between two polls of an order."""
_PREFIX: Final = "urn:ietf:params:acme:error:"


class OrderRejectedError(OrcaError):
    """The CA did not issue a certificate. `kind`: its error type (RFC 8555 §6.7). `retry_s`: its Retry-After."""

    code: ClassVar[str] = "certificate_refused"
    http_status: ClassVar[int] = 502

    def __init__(self, message: str, *, kind: str = "", retry_s: float = 0.0) -> None:
        super().__init__(message)
        self.kind = kind
        self.retry_s = retry_s


class SendRequest(msgspec.Struct, frozen=True, kw_only=True):
    """POST `body` to `url`, or GET it if there is no body."""

    url: str
    body: bytes = b""


class Sleep(msgspec.Struct, frozen=True, kw_only=True):
    """Sleep before the next step."""

    seconds: float


class ServeChallenge(msgspec.Struct, frozen=True, kw_only=True):
    """Serve the challenge response `proof`; the CA is about to validate it."""

    proof: ChallengeResponse


class Issued(msgspec.Struct, frozen=True, kw_only=True):
    """The final result: the certificate chain in PEM."""

    chain: bytes


class AcmeResponse(msgspec.Struct, frozen=True, kw_only=True):
    """A response from the CA. `nonce`, `place` (Location) and `retry_after` are headers, empty if missing.

    `retry_after` is in seconds.
    """

    status: int
    body: bytes = b""
    nonce: str = ""
    place: str = ""
    retry_after: str = ""


Effect: TypeAlias = SendRequest | Sleep | ServeChallenge | Issued
Steps: TypeAlias = Generator[Effect, AcmeResponse | None, T]


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """An account at the CA at `directory`. `key_id` and `binding` are the optional external account binding."""

    directory: str
    key: AccountKey
    contacts: tuple[str, ...] = ()
    key_id: str = ""
    binding: str = ""


class _Directory(msgspec.Struct, frozen=True, rename="camel"):
    new_nonce: str
    new_account: str
    new_order: str
    renewal_info: str = ""
    meta: dict[str, Any] = {}


class _Problem(msgspec.Struct, frozen=True):
    type: str = ""
    detail: str = ""
    subproblems: tuple["_Problem", ...] = ()


class _Order(msgspec.Struct, frozen=True):
    status: str
    authorizations: tuple[str, ...] = ()
    finalize: str = ""
    certificate: str = ""
    error: _Problem | None = None


class _Challenge(msgspec.Struct, frozen=True):
    type: str
    url: str
    token: str = ""
    error: _Problem | None = None


class _Authorization(msgspec.Struct, frozen=True):
    status: str
    identifier: dict[str, str]
    challenges: tuple[_Challenge, ...] = ()


class OrderMachine:
    """One order for one domain. Call `step` until it returns `Issued`.

    Raises OrderRejectedError with the CA's message, PeerProtocolError for an invalid response.
    """

    def __init__(
        self, account: Account, domain: str, request: bytes, kinds: Iterable[ChallengeType], *, replaces: str = ""
    ) -> None:
        """Start an order for the DER CSR `request`, using the first of `kinds` that the CA offers.

        `replaces` is the ID of the certificate being renewed (RFC 9773 §4.1), if any.
        """
        self._replaces = replaces
        self._account = account
        self._domain = domain
        self._request = request
        self._kinds = tuple(kinds)
        self._nonce = ""
        self._nonce_url = ""
        self._account_url = ""
        self._steps = self._order()
        self._is_begun = False

    def step(self, came: AcmeResponse | None = None) -> Effect:
        """Return the next effect. `came` is the response to the last request, or None after other effects."""
        if not self._is_begun:
            self._is_begun = True
            return next(self._steps)
        return self._steps.send(came)

    def _order(self) -> Steps[None]:
        came = yield from self._get(self._account.directory)
        directory = _read(came, _Directory)
        self._nonce_url = directory.new_nonce
        yield from self._register(directory)
        came = yield from self._new_order(directory)
        place, order = came.place, _read(came, _Order)
        for url in order.authorizations:
            yield from self._authorize(url)
        order = yield from self._poll(place, _Order, {"pending"})
        if order.status == "ready":
            yield from self._post(order.finalize, {"csr": base64url(self._request)})
            order = yield from self._poll(place, _Order, {"ready", "processing"})
        if order.status != "valid" or not order.certificate:
            raise _problem_error(order.error, f"the order for {self._domain} ended with status {order.status}")
        came = yield from self._post(order.certificate, None)
        yield Issued(chain=came.body)

    def _new_order(self, directory: _Directory) -> Steps[AcmeResponse]:
        """Create the order. Naming its predecessor (RFC 9773 §5) may exempt a renewal from the CA's rate limits."""
        wanted = {"identifiers": [{"type": "dns", "value": self._domain}]}
        if self._replaces and directory.renewal_info:
            try:
                return (yield from self._post(directory.new_order, {**wanted, "replaces": self._replaces}))
            except OrderRejectedError as error:
                # Only `alreadyReplaced` is specified. For a certificate of another account or CA, the error varies.
                if error.kind == "rateLimited":
                    raise
        return (yield from self._post(directory.new_order, wanted))

    def _register(self, directory: _Directory) -> Steps[None]:
        """Look up or create the account; one request does both (RFC 8555 §7.3.1)."""
        account = self._account
        wanted: dict[str, Any] = {"termsOfServiceAgreed": True}
        if account.contacts:
            wanted["contact"] = account.contacts
        if account.key_id:
            wanted["externalAccountBinding"] = account.key.bind(directory.new_account, account.key_id, account.binding)
        try:
            came = yield from self._post(directory.new_account, wanted)
        except OrderRejectedError as error:
            if error.kind != "serverInternal" or error.retry_s:
                raise
            # The first orders all create the account at once. A CA may fail the losers, which now find it.
            came = yield from self._post(directory.new_account, wanted)
        if not came.place:
            raise PeerProtocolError("the CA did not return an account URL")
        self._account_url = came.place

    def _authorize(self, url: str) -> Steps[None]:
        """Complete the authorization of one domain."""
        came = yield from self._post(url, None)
        authorization = _read(came, _Authorization)
        if authorization.status == "valid":
            return
        offered = {one.type: one for one in authorization.challenges}
        kind = next((one for one in self._kinds if one.value in offered), None)
        if kind is None:
            able = " or ".join(one.value for one in self._kinds)
            raise OrderRejectedError(
                f"the CA offers {', '.join(offered) or 'no challenge'} for {self._domain}, but not {able}"
            )
        challenge = offered[kind.value]
        yield ServeChallenge(
            proof=ChallengeResponse(
                domain=authorization.identifier.get("value", self._domain),
                kind=kind,
                token=challenge.token,
                authorization=self._account.key.authorization(challenge.token),
            )
        )
        yield from self._post(challenge.url, {})
        authorization = yield from self._poll(url, _Authorization, {"pending", "processing"})
        if authorization.status != "valid":
            error = next((one.error for one in authorization.challenges if one.error is not None), None)
            raise _problem_error(error, f"the validation of {self._domain} ended with status {authorization.status}")

    def _poll(self, url: str, kind: type[T], waiting: set[str]) -> Steps[T]:
        """Poll `url` until its status is not in `waiting`."""
        pause_s = POLL_FIRST_S
        for _ in range(POLLS_MAX):
            came = yield from self._post(url, None)
            found = _read(came, kind)
            if getattr(found, "status", "") not in waiting:
                return found
            yield Sleep(seconds=min(_seconds(came.retry_after) or pause_s, RETRY_AFTER_MAX_S))
            pause_s = min(pause_s * 1.5, POLL_MAX_S)
        raise OrderRejectedError(f"the CA did not finish the order for {self._domain} in time")

    # ------------------------------------------------------------------------- requests

    def _get(self, url: str) -> Steps[AcmeResponse]:
        came = yield SendRequest(url=url)
        assert came is not None, "a request needs a response"
        if came.status not in (200, 204):
            raise _response_error(came, url)
        self._nonce = came.nonce or self._nonce
        return came

    def _post(self, url: str, payload: Any) -> Steps[AcmeResponse]:
        """Send a signed request (RFC 8555 §6.2), retrying if the nonce is rejected."""
        for _ in range(NONCES_MAX):
            if not self._nonce:
                yield from self._get(self._nonce_url)
            nonce, self._nonce = self._nonce, ""
            body = self._account.key.sign(url, payload, nonce=nonce, account=self._account_url)
            came = yield SendRequest(url=url, body=body)
            assert came is not None, "a request needs a response"
            self._nonce = came.nonce
            if came.status < 400:
                return came
            if _problem(came).type != _PREFIX + "badNonce":
                raise _response_error(came, url)
        raise OrderRejectedError(f"the CA rejected {NONCES_MAX} fresh nonces in a row")


def _read(came: AcmeResponse, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(came.body, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise PeerProtocolError(f"invalid ACME response from the CA: {error}") from error


def _problem(came: AcmeResponse) -> _Problem:
    try:
        return msgspec.json.decode(came.body, type=_Problem)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return _Problem()


def _response_error(came: AcmeResponse, url: str) -> OrderRejectedError:
    return _problem_error(_problem(came), f"{url} responded with status {came.status}", _seconds(came.retry_after))


def _problem_error(problem: _Problem | None, otherwise: str, retry_s: float = 0.0) -> OrderRejectedError:
    """Convert a problem document, including its subproblems, to an error."""
    if problem is None:
        return OrderRejectedError(otherwise, retry_s=retry_s)
    said = "; ".join(one.detail for one in (problem, *problem.subproblems) if one.detail)
    return OrderRejectedError(said or otherwise, kind=problem.type.removeprefix(_PREFIX), retry_s=retry_s)


def _seconds(text: str) -> float:
    """Parse a Retry-After header in seconds; the date form is ignored."""
    return float(text) if text.isdecimal() and len(text) < 9 else 0.0
