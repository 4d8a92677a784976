"""The `postgres` key, and the settings that it cannot be combined with."""

import pytest

from orca.model.postgres import PostgresSpec, Priority
from orca.model.spec.service import template_of
from orca.specs.reader_types import FileAccess
from orca.specs.service_file_export import inexact_fields
from orca.specs.service_validation import find_limit_faults
from orca.specs.text_loader import read_text


def read(setting="true", more="", volumes='["data:/var/lib/postgresql/data"]'):
    text = f'[[service]]\nname = "db"\nimage = "postgres:17"\nvolumes = {volumes}\npostgres = {setting}\n{more}'
    settings = {"project": None, "environment": {}, "profiles": frozenset(), "directory": None}
    return read_text(text, filename="service.toml", files=FileAccess(None), **settings)


def test_settings_are_read_and_exported():
    (service,) = read('{ standbys = 3, prefer = "availability", rebuild_after = "1h" }').services
    assert service.spec.postgres == PostgresSpec(standbys=3, prefer=Priority.AVAILABILITY, rebuild_after_s=3600)
    assert service.spec.instances == 4
    assert not inexact_fields(service.spec)
    assert not inexact_fields(read().services[0].spec)


def test_only_turning_replication_on_or_off_replaces_containers():
    off, on, larger = (template_of(read(one).services[0].spec) for one in ("false", "true", "{ standbys = 4 }"))
    assert off != on == larger


def test_stricter_and_unrelated_options_are_accepted():
    command = 'command = ["-c", "synchronous_commit=remote_apply", "--wal-level=logical", "-cwork_mem=8MB"]'
    assert not list(find_limit_faults(read(more=command).services[0].spec))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"setting": "{ standbys = 0 }"}, "0"),
        ({"volumes": "[]"}, "exactly one writable volume"),
        ({"volumes": '["a:/a", "b:/b"]'}, "exactly one writable volume"),
        ({"more": "replicas = 3"}, "more than one replica"),
        ({"more": "standby = true"}, "`standby`"),
        ({"more": 'placement = { node = "n1" }'}, "on one node"),
        ({"more": 'entrypoint = ["sh"]'}, "entrypoint"),
        ({"more": 'command = ["sh", "-c", "postgres"]'}, "a command other than"),
        ({"more": 'command = ["postgres", "-c", "synchronous_commit=local"]'}, "synchronous_commit=local"),
        ({"more": 'command = ["postgres", "--Synchronous-Standby-Names="]'}, "synchronous_standby_names"),
        ({"more": 'command = ["postgres", "-cfsync=0"]'}, "fsync=0"),
    ],
)
def test_what_would_break_the_guarantee_is_refused(changes, expected):
    (fault,) = find_limit_faults(read(**changes).services[0].spec)
    assert expected in fault.message
    assert fault.path.startswith("postgres")
