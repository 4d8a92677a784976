"""Webhook signature verification and payload parsing, as documented by each git host."""

import hmac
import json
from urllib.parse import quote

import pytest

from node.services.git.webhook_payloads import KEPT_BYTES_MAX, WebhookBody, changed_branch

SECRET = b"It's a Secret to Everybody"
BODY = b"Hello, World!"
SIGNATURE = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
"""The example in GitHub's documentation of webhooks."""


def is_proved(fields: dict[str, str], content: bytes, secret: bytes, now_s=0) -> bool:
    body = WebhookBody(secret, fields)
    body.add(content[:5])
    body.add(content[5:])
    assert body.kept == content
    return body.is_authentic(now_s * 1000)


def test_large_payload_is_verified_unbuffered_and_triggers_a_check() -> None:
    pieces = [bytes(KEPT_BYTES_MAX), b"x", b'{"ref":"refs/heads/other"}']
    body = WebhookBody(SECRET, {"x-gitea-signature": hmac.new(SECRET, b"".join(pieces), "sha256").hexdigest()})
    for piece in pieces:
        body.add(piece)
    assert body.is_authentic(0)
    assert body.kept == b""
    assert changed_branch({"x-github-event": "push"}, body.kept) == ""


@pytest.mark.parametrize(
    "fields",
    [
        {"x-hub-signature-256": f"sha256={SIGNATURE}"},
        {"x-gitea-signature": SIGNATURE},
        {"x-gitlab-token": SECRET.decode()},
    ],
)
def test_each_git_host_signature_scheme_is_verified(fields: dict[str, str]) -> None:
    assert is_proved(fields, BODY, SECRET)
    assert not is_proved(fields, BODY, b"another")


def test_standard_webhooks_signature_covers_the_id_the_time_and_the_body():
    """The test vector of the Standard Webhooks libraries."""
    token, body, sent_s = b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", b'{"test": 2432232314}', 1614265330
    fields = {
        "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
        "webhook-timestamp": str(sent_s),
        "webhook-signature": "v1,b2xk v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
    }
    assert is_proved(fields, body, token + b"\n", sent_s + 300)
    assert not is_proved(fields, body + b" ", token, sent_s)
    for now_s in (sent_s - 301, sent_s + 301):
        assert not is_proved(fields, body, token, now_s)
    for name in fields:
        for value in ("", "é²", "9" * 5000, str(sent_s + 1)):
            assert not is_proved({**fields, name: value}, body, token, sent_s)
    for secret in (b"", b"whsec_", b"whsec_!", SECRET):
        assert not is_proved(fields, body, secret, sent_s)
    assert is_proved({**fields, "x-gitlab-token": SECRET.decode()}, body, SECRET)


def test_unauthenticated_call_is_rejected() -> None:
    assert not is_proved({}, BODY, SECRET)
    assert not is_proved({"x-hub-signature-256": f"sha256={SIGNATURE}"}, BODY + b"!", SECRET)
    assert not is_proved({"x-hub-signature-256": "é"}, BODY, SECRET)
    # A wrong signature is not made good by something else that fits.
    assert not is_proved({"x-hub-signature-256": "sha256=", "x-gitlab-token": SECRET.decode()}, BODY, SECRET)


def test_only_a_branch_push_yields_a_branch() -> None:
    push = json.dumps({"ref": "refs/heads/main", "commits": []}).encode()
    form = {"content-type": "application/x-www-form-urlencoded", "x-github-event": "push"}
    assert changed_branch({"x-github-event": "push"}, push) == "main"
    assert changed_branch({"x-gitlab-event": "Push Hook"}, push) == "main"
    assert changed_branch(form, b"payload=" + quote(push).encode()) == "main"
    assert changed_branch({"x-github-event": "ping"}, b"{}") is None
    assert changed_branch({"x-github-event": "push"}, b'{"ref":"refs/tags/v1"}') is None
    assert changed_branch({}, b"\xff") == ""
