"""DNS challenges through the operator's hook: its arguments and failures."""

import hashlib
from pathlib import Path

import pytest
from josepy import encode_b64jose

from node.core.ingress.acme_challenge import ChallengeResponse, ChallengeType
from node.ingress.acme.driver import OrderRejectedError
from node.ingress.certificates.dns_hook import DnsHook

PROOF = ChallengeResponse(domain="*.shop.example", kind=ChallengeType.DNS, token="t", authorization="t.thumb")


async def test_dns_record_is_added_before_validation_and_removed_afterwards(tmp_path: Path) -> None:
    """RFC 8555 §8.4."""
    log = tmp_path / "log"
    hook = DnsHook(("sh", "-c", f'echo "$@" >> {log}', "hook"))
    value = encode_b64jose(hashlib.sha256(b"t.thumb").digest())
    async with hook.publisher() as show:
        await show(PROOF)
        assert log.read_text() == f"add _acme-challenge.shop.example {value}\n"
    assert log.read_text().splitlines()[1:] == [f"remove _acme-challenge.shop.example {value}"]


async def test_hook_output_is_the_failure_reason() -> None:
    async with DnsHook(("sh", "-c", "echo no such zone; exit 3")).publisher() as show:
        with pytest.raises(OrderRejectedError, match="code 3: no such zone"):
            await show(PROOF)
    async with DnsHook(("/nonexistent/hook",)).publisher() as show:
        with pytest.raises(OrderRejectedError, match="cannot start"):
            await show(PROOF)
    assert not DnsHook(()).is_configured
