"""The audit log records the actor, action, origin and result of each change, and is bounded."""

import pytest

from consensus.state import apply as applying
from consensus.state.commands import (
    ChangeSettings,
    CommitPlan,
    CordonNode,
    CreateJoinToken,
    EncryptedEntry,
    PutDataKey,
    PutSecrets,
    RecordAuditEvent,
    RedeemJoinToken,
    StopService,
)
from consensus.state.commands.failover import SwitchProject
from orca.model.ids import NodeId, RequestId, SecretId, ServiceId, TokenId
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.state.command_builders import admit, ask, digest, make_join_token, redemption


def last(cluster: Cluster) -> tuple[str, str, str, str, str]:
    record = next(reversed(cluster.state.audit.values()))
    assert record.index == cluster.index
    return record.actor, record.origin, record.action, record.subject, record.result


def test_change_records_actor_action_origin_and_result() -> None:
    cluster = Cluster()
    cluster.put(*(make_spec(f"s{number}") for number in range(7)), origin="10.0.0.1")
    assert last(cluster) == ("ann", "10.0.0.1", "put_services", "s0, s1, s2, s3, s4 and 2 more", "ok")
    ask(cluster, StopService, service=ServiceId("shop/web"))
    assert last(cluster) == ("ann", "", "stop_service", "shop/web", "not_found")
    assert next(reversed(cluster.state.audit.values())).message == "there is no service shop/web"
    admit(cluster, actor="n-1", origin="local")
    assert last(cluster) == ("n-1", "local", "admit_node", "n-1", "ok")
    ask(cluster, CordonNode, node=NodeId("n-1"))
    assert last(cluster)[2:] == ("cordon_node", "n-1", "ok")
    ask(cluster, ChangeSettings, name="shop")
    assert last(cluster)[3] == "the cluster"


def test_switchover_can_be_found_by_its_project():
    cluster = Cluster()
    cluster.state.schema = 5
    ask(cluster, SwitchProject, project="shop", node="n-9")
    assert last(cluster)[2:4] == ("switch_project", "project shop to n-9")


def test_audit_names_tokens_and_secrets_and_shows_none() -> None:
    cluster = Cluster()
    admit(cluster)
    make_join_token(cluster)
    assert last(cluster)[2:] == ("create_join_token", "token t1", "ok")
    ask(cluster, RedeemJoinToken, **redemption(secret_hash=digest("guess")))
    assert last(cluster)[2:] == ("redeem_join_token", "n-2", "forbidden")
    ask(cluster, PutDataKey, version=1, wrapped={NodeId("n-1"): b"wrapped"})
    assert last(cluster)[3] == "data key 1"
    sealed = EncryptedEntry(secret=SecretId("shop/db"), key_version=1, ciphertext=b"c" * 40)
    ask(cluster, PutSecrets, entries=(sealed,))
    assert last(cluster)[3] == "shop/db"
    assert "cccc" not in repr(cluster.state.audit)


def test_automatic_and_repeated_changes_are_not_audited() -> None:
    cluster = Cluster()
    cluster.put(make_spec(), request_id=RequestId("x"))
    cluster.put(make_spec(), request_id=RequestId("x"))
    cluster.apply(CommitPlan(base=cluster.state.revision, at_ms=WallMs(1)))
    assert len(cluster.state.audit) == 1


def test_audit_log_is_bounded_and_long_text_is_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consensus.state.handlers.audit.AUDIT_KEPT", 5)
    monkeypatch.setattr("consensus.state.cluster.TRIM_BATCH", 4)
    cluster = Cluster()
    for _ in range(13):
        ask(cluster, StopService, service=ServiceId("x" * 5_000), actor="a" * 5_000)
    assert list(cluster.state.audit) == [9, 10, 11, 12, 13]
    record = cluster.state.audit[next(iter(cluster.state.audit))]
    assert max(len(record.actor), len(record.subject), len(record.message)) == 300


def test_results_that_name_many_services_are_evicted_earlier(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(applying, "REQUEST_CHANGES_KEPT", 10)
    cluster = Cluster()
    for number in range(6):
        cluster.put(*(make_spec(f"s{one}", f"i:{number}") for one in range(4)))
    assert list(cluster.state.requests) == ["r4", "r5"]
    cluster.put(*(make_spec(f"s{one}", "i:9") for one in range(20)))
    assert list(cluster.state.requests) == ["r6"], "the newest stays, however large"


def test_invalid_stamps_are_rejected() -> None:
    cluster = Cluster()
    for at_ms in (-1, 2**60):
        outcome = ask(cluster, ChangeSettings, name="x", at_ms=WallMs(at_ms))
        assert outcome.error == "invalid_request"
    fields = {"token": TokenId("t"), "secret_hash": digest("s"), "expires_at_ms": WallMs(2_000_000)}
    assert ask(cluster, CreateJoinToken, request_id=RequestId("x" * 300), **fields).error == "invalid_request"
    assert not [request for request in cluster.state.requests if len(request) > 255], "a long id is not kept either"
    assert ask(cluster, CreateJoinToken, origin="x" * 300, **fields).error == "invalid_request"


def test_denied_requests_are_kept_separately_and_cannot_evict_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consensus.state.handlers.audit.REFUSALS_KEPT", 5)
    monkeypatch.setattr("consensus.state.cluster.TRIM_BATCH", 4)
    cluster = Cluster()
    ask(cluster, StopService, service=ServiceId("shop/web"))
    ask(cluster, RecordAuditEvent, action="exec", subject="shop/web.1", actor="token:ci", origin="10.0.0.9")
    assert last(cluster) == ("token:ci", "10.0.0.9", "exec", "shop/web.1", "ok")
    for count in range(1, 14):
        ask(cluster, RecordAuditEvent, action="put_services", result="forbidden", count=count)
    assert len(cluster.state.audit) == 2
    assert [one.count for one in cluster.state.refusals.values()] == [9, 10, 11, 12, 13]
    assert "count 0" in ask(cluster, RecordAuditEvent, action="exec", count=0).message
