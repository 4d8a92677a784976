"""User-provided certificates are reloaded on change and fall back to the cluster CA when unusable."""

from datetime import timedelta
from typing import Any

import pytest

from consensus.state.commands import EncryptedEntry, PutSecrets
from node.cluster.pki.cluster_ca import DAY_MS
from node.core.clock.real_clock import SystemClock
from orca.errors import NotAvailableError
from orca.model.events import EventKind, Severity
from orca.model.ids import SecretId
from orca.model.spec.ingress import IngressSpec, TlsSpec
from orca.model.spec.service import RouteSpec
from tests.support.certificates import TestAuthority
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.state.command_builders import done
from tests.unit.node.ingress.certificates.test_controller import Shown

AUTHORITY = TestAuthority()
TLS = IngressSpec(tls=TlsSpec(certificate="crt", key="key"))
CRT, KEY = SecretId("default/crt"), SecretId("default/key")


def world() -> Shown:
    """A member whose clock is the real one's, as the certificates of the tests are made by that."""
    shown = Shown()
    shown.member.clock.wall_ms = SystemClock().wall()
    return shown


def bring(shown: Shown, pair: tuple[bytes, bytes], *secrets: SecretId) -> None:
    """Set the secrets to a certificate and its key, or only those of `secrets`."""
    for secret, value in ((CRT, pair[0]), (KEY, pair[1])):
        if not secrets or secret in secrets:
            shown.secrets[secret] = value
            entry = EncryptedEntry(secret=secret, key_version=1, ciphertext=bytes(40))
            done(shown.member.state_machine, PutSecrets, entries=(entry,))


def serve(shown: Shown, *domains: str, ingress: IngressSpec = TLS) -> None:
    routes = tuple(RouteSpec(domain=domain) for domain in domains)
    outcome = shown.member.state_machine.put(make_spec("web", routes=routes, ingress=ingress))
    assert not outcome.error, outcome.message


def is_brought(shown: Shown, name: str) -> bool:
    leaf = shown.leaf(name)
    assert leaf is not None
    return leaf.issuer == AUTHORITY.name


async def test_user_certificate_is_served_only_for_its_service() -> None:
    shown = world()
    bring(shown, AUTHORITY.certify("*.example"))
    serve(shown, "a.example")
    shown.serve("other", "b.example")
    await shown.keeper.reconcile()
    assert is_brought(shown, "a.example")
    assert not is_brought(shown, "b.example"), "it would fit, and is not meant"
    serve(shown, "a.example", ingress=IngressSpec())
    await shown.keeper.reconcile()
    assert not is_brought(shown, "a.example")
    assert shown.told == []


async def test_changed_secret_applies_on_the_next_pass_unless_the_pair_mismatches() -> None:
    shown = world()
    bring(shown, AUTHORITY.certify("a.example"))
    serve(shown, "a.example")
    await shown.keeper.reconcile()
    before = shown.serial("a.example")
    newer = AUTHORITY.certify("a.example")
    bring(shown, newer, CRT)
    await shown.keeper.reconcile()
    assert shown.serial("a.example") == before
    ((kind, message, severity),) = shown.told
    assert (kind, severity) == (EventKind.CERTIFICATE_REFUSED, Severity.ERROR)
    assert "web: its certificate is unusable: the certificate for a.example does not match the key" in message
    assert message.endswith("serving the previous certificate")
    await shown.keeper.reconcile()
    assert len(shown.told) == 1, "it is told once"
    bring(shown, newer, KEY)
    await shown.keeper.reconcile()
    assert shown.serial("a.example") != before
    assert is_brought(shown, "a.example")


async def test_unusable_certificate_falls_back_to_the_ca() -> None:
    shown = world()
    bring(shown, AUTHORITY.certify("b.example"))
    serve(shown, "a.example")
    await shown.keeper.reconcile()
    assert not is_brought(shown, "a.example")
    assert "is for b.example, not for a.example; serving a certificate from the ingress CA" in shown.told[0][1]


async def test_certificate_that_misses_a_domain_is_not_served_at_all() -> None:
    shown = world()
    bring(shown, AUTHORITY.certify("a.example"))
    serve(shown, "a.example")
    await shown.keeper.reconcile()
    serve(shown, "a.example", "b.example")
    await shown.keeper.reconcile()
    assert not is_brought(shown, "a.example")
    assert not is_brought(shown, "b.example")
    assert "not for b.example" in shown.told[0][1]


async def test_near_expiry_warns_twice_and_expiry_falls_back_to_the_ca() -> None:
    shown = world()
    bring(shown, AUTHORITY.certify("a.example", ends=timedelta(days=30)))
    serve(shown, "a.example")
    began = shown.member.clock.wall_ms
    heard: dict[int, list[str]] = {}
    for day in (0, 15, 17, 18, 26, 28, 29, 31, 32):
        shown.pass_until(began + day * DAY_MS)
        shown.told.clear()
        await shown.keeper.reconcile()
        heard[day] = [kind.value for kind, _, _ in shown.told]
    assert [day for day, kinds in heard.items() if kinds == ["certificate.expires"]] == [17, 28]
    assert [day for day, kinds in heard.items() if kinds == ["certificate.refused"]] == [31]
    assert not is_brought(shown, "a.example")


async def test_unavailable_secret_is_retried_without_blocking_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    shown = world()
    bring(shown, AUTHORITY.certify("a.example"))
    serve(shown, "a.example")
    shown.serve("other", "b.example")

    async def refuse(*_: Any) -> tuple[bytes, ...]:
        raise NotAvailableError("no member is known to live")

    with monkeypatch.context() as patched:
        patched.setattr(shown.brought, "_read", refuse)
        assert await shown.keeper.reconcile() <= 1
    assert shown.leaf("b.example") is not None
    assert not is_brought(shown, "a.example"), "until then the CA's is better than none"
    shown.pass_until(shown.member.clock.wall_ms + 1000)
    await shown.keeper.reconcile()
    assert is_brought(shown, "a.example")
    assert shown.told == []


async def test_certificate_is_dropped_with_its_service() -> None:
    shown = world()
    bring(shown, AUTHORITY.certify("a.example"))
    serve(shown, "a.example")
    await shown.keeper.reconcile()
    shown.member.state_machine.remove("default/web")
    await shown.keeper.reconcile()
    assert shown.leaf("a.example") is None
