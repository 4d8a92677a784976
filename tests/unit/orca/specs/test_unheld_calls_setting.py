"""`ingress.unheld_calls` in both kinds of file, and what a change of it does."""

import pytest
from msgspec.structs import replace

from orca.errors import InvalidSpecError
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.job_derivation import job_of
from orca.model.spec.service import template_hash
from orca.specs.project_validation import check_services
from orca.specs.service_file_export import export_specs, inexact_fields
from orca.specs.text_loader import load_text
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.unit.node.services.test_spec_adaptation import restore, roll_back


def from_toml(value):
    text = f'[[service]]\nname = "worker"\nimage = "worker"\n[service.ingress]\nunheld_calls = {value}\n'
    return load_text(text, filename="service.toml").specs[0]


def from_compose(value):
    text = f"services:\n  worker:\n    image: worker\n    x-orca:\n      ingress:\n        unheld_calls: {value}\n"
    return load_text(text, filename="compose.yaml").specs[0]


@pytest.mark.parametrize("load", [from_toml, from_compose])
@pytest.mark.parametrize(
    ("value", "stored"),
    [
        ("true", ("*",)),
        ("false", ()),
        ("[]", ()),
        ('"db.example.com:5432"', ("db.example.com:5432",)),
        ('["postgres", " 192.0.2.0/24 ", "[2001:db8::1]:25"]', ("postgres", "192.0.2.0/24", "[2001:db8::1]:25")),
    ],
)
def test_setting_is_read_and_exported(load, value, stored):
    spec = load(value)
    assert spec.ingress.unheld_calls == stored
    assert inexact_fields(spec) == ()


def test_all_calls_are_exported_as_true():
    assert "unheld_calls = true" in export_specs([from_toml("true")])


@pytest.mark.parametrize("load", [from_toml, from_compose])
@pytest.mark.parametrize(
    ("value", "words"),
    [
        ('["db", "db:99999"]', "invalid destination"),
        ('["db", "*"]', "wildcard"),
        ('"*.example.com"', "wildcard"),
        ('["postgres://ann:hunter2@db/shop"]', "cannot be a URL"),
        ("[true]", "cannot contain true or false"),
        ('[""]', "empty"),
        ("[[]]", "not a string"),
    ],
)
def test_bad_destination_is_rejected_at_its_line(load, value, words):
    with pytest.raises(InvalidSpecError) as caught:
        load(value)
    (problem,) = caught.value.problems
    assert words in problem.message
    assert "hunter2" not in problem.message
    assert problem.line in {5, 6}


@pytest.mark.parametrize(("count", "problems"), [(1000, 0), (1001, 1)])
def test_node_limits_the_number_of_destinations(count, problems):
    ingress = IngressSpec(unheld_calls=tuple(f"host{number}" for number in range(count)))
    assert len(check_services([replace(from_toml("false"), ingress=ingress)])) == problems


def test_change_keeps_the_containers():
    assert template_hash(from_toml("true")) == template_hash(from_toml("false"))


def test_job_has_the_setting_of_its_service():
    assert job_of(from_toml('["db"]'), "worker-run", {}).ingress == IngressSpec(unheld_calls=("db",))


@pytest.mark.parametrize("go_back", [roll_back, restore])
def test_earlier_revision_has_its_own_setting(go_back):
    exempt = replace(app("app"), ingress=IngressSpec(unheld_calls=("db",)))
    world = FailoverWorld.running(exempt, schema=8)
    world.put(app("app", image="app:2"))
    world.run(30)
    assert go_back(world).spec.ingress.unheld_calls == ("db",)
