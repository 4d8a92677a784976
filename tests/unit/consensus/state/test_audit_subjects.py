"""The audit log names a token, and says which data a restore or a preview used."""

from datetime import UTC, datetime

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from consensus.state.apply import apply
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import CreateApiToken, PutServices, RevokeApiToken, SpecEntry
from consensus.state.commands.previews import PreviewEntry
from consensus.state.commands.restores import RestoreProject
from consensus.state.handlers.audit import record_audit
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.restores.views import SourceKind, VolumeSource
from tests.support.consensus.desired_state import make_spec

STAMP = {"request_id": "r", "at_ms": 1, "actor": "sso:dev"}
TIME = "1970-01-01T00:01:00Z"


def sources(*times_s):
    return tuple(
        VolumeSource(volume="shop/db", origin="shop/db", kind=SourceKind.BACKUP, at_ms=at_s * 1000) for at_s in times_s
    )


def restore(*times_s, **fields):
    return RestoreProject(**STAMP, project="shop", sources=sources(*times_s), **fields)


def preview(copied):
    entries = (SpecEntry(spec=make_spec(project="pr-1"), template="t"),)
    return PutServices(**STAMP, entries=entries, copy=PreviewEntry(project="pr-1", source="shop", sources=copied))


def subject(command, schema=6):
    state = ClusterState(schema=schema)
    record_audit(state, 1, command, Outcome(revision=0))
    return state.audit[1].subject


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (restore(60, only_volume="db"), f"project shop: restore to data of {TIME}, only volume db"),
        (restore(60, is_undo=True), f"project shop: undo the last restore, back to data of {TIME}"),
        (restore(61, 60), f"project shop: restore to data from between {TIME} and 1970-01-01T00:01:01Z"),
        (preview(sources(60, 60)), f"preview pr-1 of shop, with data of {TIME}: pr-1/web"),
        (preview(()), "preview pr-1 of shop, with no data: pr-1/web"),
        (preview(None), "preview pr-1 of shop: pr-1/web"),
    ],
)
def test_subject_names_the_data_once_every_node_does(command, expected):
    assert subject(command) == expected
    assert subject(command, schema=5) in {"project shop", "pr-1/web"}


@given(st.integers(0, 200_000))
@example(11_016)  # 29 February 2000
def test_time_agrees_with_the_calendar(days):
    at_s = days * 86_401
    assert subject(restore(at_s)).endswith(f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H:%M:%SZ}")


@pytest.mark.parametrize(("schema", "expected"), [(7, "token abcd"), (8, "token ci (abcd)")])
def test_token_is_named_once_every_node_does(schema, expected):
    state = ClusterState(schema=schema)
    apply(
        state,
        1,
        CreateApiToken(
            **STAMP | {"actor": "unix:0"}, token="abcd", name="ci", secret_hash=bytes(32), role=ApiRole.VIEWER
        ),
    )
    apply(state, 2, RevokeApiToken(**STAMP | {"request_id": "s"}, token="abcd"))
    assert [(record.result, record.subject) for record in state.audit.values()] == [("ok", expected)] * 2
