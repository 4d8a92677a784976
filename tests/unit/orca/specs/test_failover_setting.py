"""`failover` at the top level and in a service, and the `hold` rule."""

import msgspec
import pytest
from msgspec.structs import replace

from node.services.spec_diff import field_changes
from orca.errors import InvalidSpecError
from orca.model.failover.settings import HELD_METHODS, FailoverSpec, HistorySpec
from orca.model.postgres import Priority
from orca.model.spec.route_rules import RouteRules
from orca.specs.file_loader import load_path
from orca.specs.project_validation import check_services
from orca.specs.service_file_export import export_specs, inexact_fields
from orca.specs.text_loader import load_text
from tests.support.docker_compose import write_files

SERVICES = "services:\n  web: {image: nginx}\n  db: {image: db, volumes: ['a:/a'], x-orca: {OWN}}\nvolumes: {a: }"
TOML = '[[service]]\nname = "web"\nimage = "nginx"\nport = 80\n'
ON, ONE = FailoverSpec(), FailoverSpec(standbys=1)
HISTORY, FORGETFUL = FailoverSpec(standbys=0), FailoverSpec(history=HistorySpec(keep_s=0))
SHORT = HistorySpec(keep_s=3600, bytes_max=2**30)


def compose(top, own="", **options):
    return load_text(f"{top}\n{SERVICES.replace('OWN', own)}", filename="compose.yaml", **options)


def toml(top="", own=""):
    (spec,) = load_text(f"{top}\n{TOML}{own}", filename="service.toml").specs
    return spec


def settings(loaded):
    return [spec.failover for spec in loaded.specs]


@pytest.mark.parametrize(
    ("top", "own", "expected"),
    [
        ("x-orca: {failover: true}", "", [ON, ON]),
        ("x-orca: {failover: false}", "", [None, None]),
        ("x-orca:", "", [None, None]),
        ("x-orca: {failover: {standbys: 1}}", "failover: true", [ONE, ONE]),
        ("x-orca: {failover: true}", "failover: false", [ON, None]),
        ("", "failover: true", [None, ON]),
        ("x-orca: {failover: {standbys: '${N:-1}'}}", "", [ONE, ONE]),
        ("x-orca: {failover: '${ON:-true}'}", "", [ON, ON]),
        ("x-orca: {failover: true, shared: &a {priority: 1}}", "<<: *a", [ON, ON]),
        ("x-orca: &a {failover: true, priority: 1}", "<<: *a", [ON, ON]),
        ("x-orca: {failover: true}", "postgres: true", [ON, ON]),
        ("x-orca: {history: true}", "", [HISTORY, HISTORY]),
        ("x-orca: {history: true}", "failover: false", [HISTORY, HISTORY]),
        ("x-orca: {history: true}", "history: false", [HISTORY, None]),
        ("x-orca: {history: true, failover: false}", "failover: true", [HISTORY, ON]),
        ("x-orca: {history: false}", "", [None, None]),
        ("x-orca: {history: false, failover: true}", "failover: true", [FORGETFUL, FORGETFUL]),
        ("x-orca: {history: {keep: 1h, space: 1Gi}}", "history: true", [replace(HISTORY, history=SHORT)] * 2),
    ],
)
def test_services_inherit_the_top_level_setting(top, own, expected):
    loaded = compose(top, own)
    assert (settings(loaded), loaded.ignored) == (expected, ())


@pytest.mark.parametrize(
    ("top", "own", "line", "advice"),
    [
        ("x-orca: {failover: {standbys: 5}}", "", 1, "out of range"),
        ("x-orca: {failover: {standbys: 0}}", "", 1, "out of range"),
        ("x-orca: {history: {keep: 0}}", "", 1, "out of range"),
        ("", "history: {space: 5}", 4, "out of range"),
        ("x-orca: {histroy: true, shared: &a {}}", "", 1, "did you mean 'history'"),
        ("history: true", "", 1, "x-orca"),
        ("x-orca: {history: true}", "standby: true", 4, "cannot be combined with `history`"),
        ("x-orca: {failover: {verify_every: 4s}}", "", 1, "out of range"),
        ("x-orca: {failover: {hold_timeout: 0}}", "", 1, "out of range"),
        ("x-orca: {failover: {snapshot_every: 900ms}}", "", 1, "out of range"),
        ("", "failover: {snapshot_every: 61m}", 4, "out of range"),
        ("x-orca: {failover: {standby: 1}}", "", 1, "did you mean 'standbys'"),
        ("x-orca: {failover: $UNSET}", "", 1, "true or false"),
        ("x-orca: {failovr: true, shared: &a {}}", "", 1, "did you mean 'failover'"),
        ("x-orca: {failover: true, priority: 1}", "", 1, "top level"),
        ("x-orca: failover", "", 1, "must be a table"),
        ("failover: true", "", 1, "x-orca"),
        ("x-orca: {failover: true}", "standby: true", 4, "cannot be combined"),
        ("", "failover: {rebuild_after: 0}", 4, "out of range"),
        ("", "ingress: {hold: [PSOT]}", 4, "unknown method"),
    ],
)
def test_mistake_is_reported_once_at_its_line(top, own, line, advice):
    with pytest.raises(InvalidSpecError) as raised:
        compose(top, own)
    (problem,) = raised.value.problems
    assert (problem.line, advice in problem.message) == (line, True)


def test_misspelt_block_says_how_to_turn_failover_on():
    (ignored,) = compose("x-ocra: {failover: true}").ignored
    assert "x-orca: { failover: true }" in ignored.message


@pytest.mark.parametrize(
    ("override", "expected"),
    [
        ("x-orca: {failover: {prefer: availability}}", FailoverSpec(standbys=1, prefer=Priority.AVAILABILITY)),
        ("x-orca: {failover: false}", None),
        ("x-orca: !reset null", None),
        ("x-orca: &a {priority: 1}", ONE),
        ("x-orca: &a [1]", ONE),
    ],
)
def test_override_file_is_merged(tmp_path, override, expected):
    base = "x-orca: {failover: {standbys: 1}}\nservices: {web: {image: nginx}}"
    assert settings(load_path(write_files(tmp_path, {"compose.yaml": base, "compose.override.yaml": override}))) == [
        expected
    ]


def test_main_file_decides_for_included_services(tmp_path):
    main, inner = "include: [a.yaml]\n", "x-orca: {failover: true}\nservices: {web: {image: nginx}}"
    with pytest.raises(InvalidSpecError, match="main Compose file"):
        load_path(write_files(tmp_path, {"compose.yaml": main, "a.yaml": inner}))
    loaded = load_path(write_files(tmp_path, {"compose.yaml": main + "x-orca: {failover: {standbys: 1}}"}))
    assert (settings(loaded), [one.line for one in loaded.ignored]) == ([ONE], [1])


def test_service_of_an_active_profile_inherits_it():
    text = "x-orca: {failover: true}\nservices: {web: {image: nginx, profiles: [a]}}"
    assert settings(load_text(text, filename="compose.yaml", profiles=frozenset("a"))) == [ON]


def test_toml_is_read_exported_and_compared():
    table = 'standbys = 3, prefer = "availability", hold_timeout = "5s", rebuild_after = "1h", verify_every = "5s"'
    spec = toml(f"failover = {{ {table} }}")
    assert spec.failover == FailoverSpec(
        standbys=3, prefer=Priority.AVAILABILITY, hold_timeout_s=5, rebuild_after_s=3600, verify_every_s=5
    )
    assert toml("failover = true") == toml(own="failover = true") == replace(toml(), failover=ON)
    assert toml("failover = true", "failover = false") == toml()
    assert inexact_fields(spec) == inexact_fields(toml("failover = true")) == ()
    assert [one.key for one in field_changes(toml(), toml("failover = true"))] == ["failover"]


@pytest.mark.parametrize(
    ("ingress", "route", "expected"),
    [
        ('hold = ["post", "GET"]', "compress = true", ("POST", "GET")),
        ("", "hold = false", ()),
        ('hold = "PUT"', "hold = []", ()),
        ("hold = false", "hold = true", HELD_METHODS),
    ],
)
def test_route_inherits_or_overrides_hold(ingress, route, expected):
    spec = toml(own=f'ingress = {{ {ingress} }}\nroutes = [{{ path = "/a", {route} }}]')
    assert spec.routes[0].rules.held_methods == expected
    assert inexact_fields(spec) == ()


def test_snapshot_interval_is_inherited_exported_and_compared():
    rare = FailoverSpec(snapshot_every_s=600)
    assert settings(compose("x-orca: {failover: {snapshot_every: 10m}}", "failover: {standbys: 2}")) == [rare, rare]

    before = toml("failover = { standbys = 1 }")
    after = toml('failover = { standbys = 1, snapshot_every = "10m" }')
    assert load_text(export_specs([after]), filename="service.toml").specs == (after,)
    assert [change.key for change in field_changes(before, after)] == ["failover.snapshot_every_s"]


def test_default_snapshot_interval_is_never_encoded():
    from_file = toml('failover = { snapshot_every = "2s" }')
    from_request = msgspec.json.decode('{"snapshot_every_s": 2}', type=FailoverSpec)
    changed_back = replace(FailoverSpec(snapshot_every_s=60), snapshot_every_s=float("2"))

    for setting in (from_file.failover, from_request, changed_back):
        assert b"snapshot_every" not in msgspec.msgpack.encode(setting)


def test_raw_spec_is_validated():
    spec = toml()
    ingress = replace(spec.ingress, rules=RouteRules(hold=("post",)))
    problems = check_services([replace(spec, failover=FailoverSpec(standbys=5), ingress=ingress)])
    assert [one.key for one in problems] == ["services[0].ingress.rules.hold", "services[0].failover.standbys"]


@pytest.mark.parametrize(
    "top", ["history = true", 'history = { keep = "2h", space = "1Gi" }', "failover = true\nhistory = false"]
)
def test_history_is_exported_as_it_was_written(top):
    spec = toml(top)
    assert (inexact_fields(spec), "failover" in export_specs([spec])) == ((), "failover" in top)


def test_plan_does_not_call_history_failover():
    assert [(one.key, one.after) for one in field_changes(toml(), toml("history = true"))] == [("history", "true")]
