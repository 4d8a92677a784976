"""Serve one request of `node.ingress.acme.driver` on standard input and output."""

import signal
import sys
import tempfile
from datetime import datetime, timedelta
from typing import Final
from urllib.parse import urlsplit

import josepy
import msgspec
import requests
from acme import challenges, crypto_util, errors, messages
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_der_private_key

from node.core.ingress.acme_challenge import ChallengeResponse
from node.ingress.acme.library_extensions import Client, Network, certificate_id
from node.ingress.acme.messages import (
    Account,
    Failed,
    Issued,
    OrderCertificate,
    QueryRenewal,
    RenewalTime,
    Reply,
    Request,
    ServeChallenge,
)
from orca.model.units import WallMs

ORPHAN_S: Final = 600
"""Ends the process after the daemon has died. A living daemon gives up first."""


def _respond(request: Request, network: Network) -> Reply:
    client = Client(Client.get_directory(request.account.directory, network), network)
    if isinstance(request, QueryRenewal):
        renew_at, _ = client.renewal_time(request.certificate)
        return RenewalTime(at_ms=None if renew_at is None else WallMs(int(renew_at.timestamp() * 1000)))

    if request.predecessor and "renewalInfo" in client.directory.to_partial_json():
        network.replaces = certificate_id(x509.load_pem_x509_certificate(request.predecessor))
    _register(client, request.account)
    return _order(client, request)


def _register(client: Client, account: Account) -> None:
    """Create the account, or find it. One request does both (RFC 8555 §7.3.1)."""
    binding = None
    if account.key_id:
        public_key = _key_of(account).public_key()
        binding = messages.ExternalAccountBinding.from_data(
            public_key, account.key_id, account.binding, client.directory
        )
    registration = messages.NewRegistration.from_data(terms_of_service_agreed=True, external_account_binding=binding)
    if account.contacts:
        registration = registration.update(contact=account.contacts)

    try:
        _create_or_find(client, registration)
    except messages.Error as error:
        if error.code != "serverInternal":
            raise
        # The first orders all create the account at once. A CA may fail the losers, which now find it.
        _create_or_find(client, registration)


def _create_or_find(client: Client, registration: messages.NewRegistration) -> None:
    try:
        client.new_account(registration)
    except errors.ConflictError as existing:
        client.net.account = messages.RegistrationResource(uri=existing.location, body=registration)


def _order(client: Client, request: OrderCertificate) -> Issued:
    key = ec.generate_private_key(ec.SECP256R1())
    key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    order = client.new_order(crypto_util.make_csr(key_pem, [request.domain]))

    for authorization in order.authorizations:
        if authorization.body.status != messages.STATUS_VALID:
            _answer_challenge(client, authorization.body, request)

    deadline = datetime.now() + timedelta(seconds=ORPHAN_S)
    order = client.poll_authorizations(order, deadline)

    # The library overlooks a failed authorization unless one of its challenges has an error.
    failed = [resource for resource in order.authorizations if resource.body.status != messages.STATUS_VALID]
    if failed:
        raise errors.ValidationError(failed)

    order = client.finalize_order(order, deadline)
    return Issued(pem=key_pem + order.fullchain_pem.encode())


def _answer_challenge(client: Client, authorization: messages.Authorization, request: OrderCertificate) -> None:
    """Have the daemon publish the response to a challenge, and then ask the CA to validate it."""
    known = (body for body in authorization.challenges if isinstance(body.chall, challenges.KeyAuthorizationChallenge))
    offered = {body.chall.typ: body for body in known}
    kind = next((kind for kind in request.kinds if kind.value in offered), None)
    if kind is None:
        able = " or ".join(kind.value for kind in request.kinds)
        raise errors.Error(f"the CA offers {', '.join(offered) or 'no challenge'} for {request.domain}, but not {able}")

    challenge = offered[kind.value]
    response = challenge.response(_key_of(request.account))
    published = ChallengeResponse(
        domain=authorization.identifier.value,
        kind=kind,
        token=challenge.chall.encode("token"),
        authorization=response.key_authorization,
    )
    _send(ServeChallenge(response=published))

    # A validation without the response would fail, and count against the CA's limits.
    if not sys.stdin.buffer.readline():
        sys.exit("the daemon has ended")
    client.answer_challenge(challenge, response)


def _failure(error: Exception, account: Account, network: Network) -> Failed:
    """Describe `error`, in the CA's own words if it has given any."""
    if isinstance(error, errors.ValidationError):
        authorization = error.failed_authzrs[0].body
        problems = (challenge.error for challenge in authorization.challenges if challenge.error is not None)
        unexplained = (
            f"the CA could not validate {authorization.identifier.value}, and gave no reason; check that the domain "
            "points only at nodes of this cluster, and that their ports 80 and 443 are open"
        )
        return _described(next(problems, messages.Error()), unexplained)
    if isinstance(error, errors.IssuanceError):
        return _described(error.error, "the CA rejected the order, and gave no reason")

    retry_s = network.retry_after_s()
    if isinstance(error, messages.Error):
        return _described(error, "the CA rejected a request, and gave no reason", retry_s)
    if isinstance(error, requests.ConnectionError | requests.Timeout):
        return Failed(message=f"cannot reach the CA at {urlsplit(account.directory).netloc}: {_root_cause(error)}")
    if isinstance(error, errors.ClientError) and (response := network.last_response) is not None:
        message = f"invalid ACME response from {response.url}: status {response.status_code}"
        return Failed(message=message, retry_s=retry_s)
    return Failed(message=str(error) or type(error).__name__)


def _described(problem: messages.Error, unexplained: str, retry_s: float = 0.0) -> Failed:
    """Return the failure that the CA's `problem` describes. `unexplained` is the message for an empty one."""
    details = [part.detail for part in (problem, *(problem.subproblems or ())) if part.detail]
    message = "; ".join(details) or problem.title or problem.description or unexplained
    return Failed(message=message, kind=problem.code or "", retry_s=retry_s)


def _root_cause(error: BaseException) -> BaseException:
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return error


def _key_of(account: Account) -> josepy.JWK:
    return josepy.JWKEC(key=load_der_private_key(account.key, password=None))


def _send(reply: Reply) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(reply) + b"\n")
    sys.stdout.buffer.flush()


def main() -> None:
    """Read the request, and send its last reply."""
    signal.alarm(ORPHAN_S)
    request: Request = msgspec.json.decode(sys.stdin.buffer.readline(), type=Request)
    account = request.account

    # The file has no name, so nothing is left behind when the daemon kills this process.
    with tempfile.TemporaryFile(buffering=0) as roots:
        roots.write(account.roots.encode())
        network = Network(_key_of(account), f"/proc/self/fd/{roots.fileno()}" if account.roots else None)
        try:
            reply = _respond(request, network)
        except Exception as error:  # noqa: BLE001 - the library raises built-in errors for invalid responses
            reply = _failure(error, account, network)
    _send(reply)


if __name__ == "__main__":
    main()
