"""Released clients get only what they can decode, and lose nothing by it. Everyone else gets everything."""

import enum
import json
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from node.api import older_clients
from node.api.older_clients import FIRST_BUILD, OPEN_ENUMS_SINCE, for_client, older_release, with_hidden_settings
from orca.commands.run_one_off import RunOptions, run_of
from orca.errors import ConflictError
from orca.http import Request
from orca.model.alert import AlertView, PossibleCause, SilenceRequest
from orca.model.core_api_view import EventsReply
from orca.model.event import EventKind
from orca.model.failover import FailoverSpec
from orca.model.remedy import CauseFix, RemediesReply, RemedyAction
from orca.model.spec import ServiceSpec
from orca.version import VERSION
from tests.support.node.api.endpoints import ROUTES

RELEASES = {
    "0.1.0-first": FIRST_BUILD,
    "0.1.0": (0, 1),
    "0.2.0": (0, 2),
    "0.3.0": (0, 3),
    "0.4.0": (0, 4),
    "0.5.0": (0, 5),
}
DATABASE = msgspec.convert(
    {
        "name": "db",
        "source": {"type": "container", "image": "postgres:15"},
        "mounts": [{"target": "/data", "source": "data", "options": {"is_external": True}}],
        "files": [{"target": "/key", "secret": "key", "uid": 70}],
        "healthcheck": {"command": ["true"]},
        "postgres": {"standbys": 1},
    },
    ServiceSpec,
)


def request(*headers):
    made = Request("GET", "/", tuple((name.lower(), value) for name, value in headers), "test", None)
    made.has_lowercase_headers = all(name.islower() for name, _ in headers)
    return made


def decoded_types(recorded):
    """Return the structs and enums in responses that a client with the `recorded` types looks at."""
    found, pending = set(), list(msgspec.inspect.multi_type_info([route.reply for route in ROUTES if route.reply]))
    while pending:
        info = pending.pop()
        kind = getattr(info, "cls", None)
        if kind is not None and kind not in found and kind.__name__ in recorded:
            found.add(kind)
            names = recorded[kind.__name__]["names"]
            pending += [field.type for field in getattr(info, "fields", ()) if field.name in names]
        variants = [variant.cls.__name__ for variant in getattr(info, "types", ()) if hasattr(variant, "cls")]
        assert len(variants) < 2 or set(variants) <= recorded.keys(), "a released client lacks a variant"
        pending += [*getattr(info, "types", ()), *getattr(info, "item_types", ())]
        pending += [getattr(info, name) for name in ("type", "item_type", "value_type") if hasattr(info, name)]
    return found


@pytest.mark.parametrize("name", RELEASES)
def test_tables_list_exactly_what_a_released_client_rejects(name):
    release, recorded = RELEASES[name], json.loads((Path(__file__).parent / "clients" / f"{name}.json").read_text())
    strict = [kind for kind in decoded_types(recorded) if recorded[kind.__name__]["strict"]]
    assert ServiceSpec in strict
    assert (EventKind in strict) == (release < OPEN_ENUMS_SINCE)
    for kind in strict:
        known = set(recorded[kind.__name__]["names"])
        if issubclass(kind, enum.Enum):
            hidden = {member.value for member in kind if not older_clients.can_decode(release, member)}
            assert hidden == {member.value for member in kind} - known, f"update ADDED_VALUES for {kind}"
            assert not hidden or kind in {EventKind, RemedyAction} or older_clients.SUBSTITUTES[kind].value in known
        else:
            hidden = set(older_clients.hidden_fields(release, kind))
            assert hidden == set(kind.__struct_fields__) - known, f"annotate the new fields of {kind} with `Since`"
            assert not hidden or kind.__struct_config__.omit_defaults


@pytest.mark.parametrize(
    "headers",
    [
        (),
        (("Host", "a"),),
        (("Host", "a"), ("Connection", "close")),
        (("host", "a"), ("connection", "keep-alive")),
        (("host", "a"), ("accept", "*/*")),
        *(
            (("host", "a"), ("user-agent", agent))
            for agent in ("", "0.1.0", "orca/x", "orca/0.10.0", f"orca/{VERSION}")
        ),
    ],
)
def test_other_clients_get_the_whole_response(headers):
    assert for_client(request(*headers), DATABASE) is DATABASE


@pytest.mark.parametrize("header", [("host", "a"), ("user-agent", "orca/0.1.0")])
def test_write_back_and_run_keep_hidden_settings(header):
    release, shown = older_release(request(header)), for_client(request(header), DATABASE)
    assert (shown.postgres, shown.files[0].uid) == (None, 0)

    def edited(spec):
        return replace(spec, env={"A": "b"}, files=(replace(spec.files[0], mode=0o400),))

    def run(spec):
        return run_of(spec, "db", ("psql",), RunOptions(), "abcdef")

    for change in (edited, run, lambda spec: replace(spec, files=())):
        assert with_hidden_settings(release, DATABASE, change(shown)) == change(DATABASE)
    with pytest.raises(ConflictError, match="/key"):
        with_hidden_settings(release, DATABASE, replace(shown, files=(replace(shown.files[0], target="/moved"),)))


@pytest.mark.parametrize("release", [release for release in RELEASES.values() if release < (0, 3)])
def test_write_back_keeps_failover_and_hold(release):
    fields = {"name": "web", "source": {"type": "container", "image": "web"}, "failover": {"standbys": 1}}
    fields |= {"ingress": {"rules": {"hold": ["GET"]}}, "routes": [{"path": "/a", "rules": {"hold": []}}]}
    stored = msgspec.convert(fields, ServiceSpec)
    shown = for_client(request(("user-agent", "orca/{}.{}.0".format(*release))), stored)
    text = msgspec.json.encode(shown)
    assert (b"failover" in text, b"hold" in text) == (False, False)

    def edited(spec):
        rules = replace(spec.ingress.rules, compress=True)
        return replace(spec, replicas=3, ingress=replace(spec.ingress, rules=rules))

    assert with_hidden_settings(release, stored, edited(msgspec.json.decode(text, type=ServiceSpec))) == edited(stored)
    with pytest.raises(ConflictError, match="/a"):
        with_hidden_settings(release, stored, replace(shown, routes=(replace(shown.routes[0], path="/b"),)))


def test_client_of_0_3_sees_failover_and_hold_and_can_remove_them():
    fields = {"name": "web", "source": {"type": "container", "image": "web"}, "env": {"A": "b"}}
    plain = msgspec.convert(fields, ServiceSpec)
    stored = msgspec.convert(fields | {"failover": {}, "ingress": {"rules": {"hold": ["GET"]}}}, ServiceSpec)
    released = request(("user-agent", "orca/0.3.0"))

    assert older_release(released) == (0, 3)
    assert msgspec.json.encode(for_client(released, stored)) == msgspec.json.encode(stored)
    assert with_hidden_settings((0, 3), stored, plain) == plain


def test_client_of_0_3_does_not_see_the_snapshot_interval_and_keeps_it():
    stored = replace(DATABASE, failover=FailoverSpec(snapshot_every_s=60))
    shown = for_client(request(("user-agent", "orca/0.3.0")), stored)
    assert b"snapshot_every" not in msgspec.json.encode(shown)

    written = replace(shown, failover=FailoverSpec(standbys=1))
    assert with_hidden_settings((0, 3), stored, written).failover == FailoverSpec(standbys=1, snapshot_every_s=60)


def test_unknown_kinds_pass_through_except_to_clients_before_0_3():
    event = {"sequence": 1, "at_ms": 1, "node": "n-1", "kind": "moon.rose", "message": "up"}
    observation = {"observer": "n-1", "at_ms": 1, "state_revision": 1}
    events = msgspec.json.decode(
        json.dumps({"observation": observation, "events": [event], "last_sequence": 1}), type=EventsReply
    )
    assert json.loads(msgspec.json.encode(events))["events"] == [event]
    fields = {"id": "a", "rule": "tide", "severity": "error", "state": "firing", "subject": "s", "facts": []}
    cause = {"cause": "c", "because": "b", "command": "", "kind": "moon", "fix": None}
    fields |= {"since_ms": 1, "last_ms": 1, "causes": [cause]}
    alert = msgspec.json.decode(json.dumps(fields), type=AlertView)
    assert json.loads(msgspec.json.encode(alert)) == fields

    tolerant = request(("user-agent", "orca/0.3.0"))
    assert (for_client(tolerant, events), for_client(tolerant, alert)) == (events, alert)

    released = request(("user-agent", "orca/0.2.0"))
    reduced = for_client(released, alert)
    assert (for_client(released, events).events, reduced.rule.value, reduced.causes[0].kind.value) == (
        (),
        "own",
        "other",
    )
    with pytest.raises(msgspec.ValidationError, match="tide"):
        msgspec.convert({"reason": "typo", "ttl_s": 1, "rule": "tide"}, SilenceRequest)


def test_client_of_0_3_gets_a_cause_whose_fix_it_does_not_know():
    cause = PossibleCause(cause="", because="", command="").fixed_by(CauseFix(action=RemedyAction.START, service="a/b"))
    reduced = for_client(request(("user-agent", "orca/0.3.0")), cause)
    assert (reduced.command, reduced.fix) == ("orca start a/b", None)


def test_client_of_0_3_is_offered_only_the_remedies_that_it_knows():
    remedies = [{"action": action, "service": "a/b", "text": "", "because": ""} for action in ("start", "scale")]
    observation = {"observer": "n-1", "at_ms": 1, "state_revision": 1}
    reply = msgspec.convert({"observation": observation, "alert": "a", "remedies": remedies}, RemediesReply)
    assert for_client(request(("user-agent", "orca/0.3.0")), reply).remedies == reply.remedies[1:]
