"""The `updates` setting in Compose files, service files and JSON specs."""

import pytest
from msgspec.structs import replace

from orca.errors import InvalidSpecError
from orca.model.spec.job_derivation import job_of
from orca.model.updates.setting import UpdateMode, UpdateSetting
from orca.specs.text_loader import load_text
from orca.specs.update_setting import find_update_faults


def compose(setting, own="{}"):
    text = f"x-orca: {{updates: {setting}}}\nservices:\n  a: {{image: a}}\n  b: {{image: b, x-orca: {own}}}\n"
    return load_text(text.encode(), filename="compose.yaml", project="shop").specs


def test_services_inherit_the_setting_and_may_change_it_or_opt_out():
    first, second = compose('{at: "0 3 * * *", wait: 1d, check: /login, downtime: 1m}', "{updates: notify}")
    assert first.updates == UpdateSetting(at="0 3 * * *", wait_s=86_400, check=("/login",), downtime_s=60)
    assert second.updates == replace(first.updates, mode=UpdateMode.NOTIFY)
    assert [spec.updates for spec in compose("auto", "{updates: false}")] == [UpdateSetting(), None]


def test_rehearsal_has_settings():
    setting = compose("{exempt: sessions, budget: 5Gi, allow: [outgoing]}")[0].updates
    assert setting == UpdateSetting(exempt=("sessions",), budget_bytes=5 * 2**30, allows_outgoing=True)


def test_service_file_has_the_setting_and_a_run_does_not():
    (spec,) = load_text(b'updates = "notify"\n[[service]]\nname = "a"\nimage = "a"', filename="service.toml").specs
    assert spec.updates == UpdateSetting(mode=UpdateMode.NOTIFY)
    assert job_of(spec, "run", {}).updates is None


@pytest.mark.parametrize(
    "setting",
    [
        "true",
        "atuo",
        "{at: nightly}",
        "{wait: 91d}",
        "{check: [login]}",
        "{downtime: 1s}",
        "{when: 1}",
        "{budget: 5}",
        "{allow: [backups]}",
        "{exempt: ['']}",
    ],
)
def test_bad_value_is_reported_once(setting):
    with pytest.raises(InvalidSpecError) as raised:
        compose(setting)
    assert len(raised.value.problems) == 1


def test_json_spec_is_validated():
    spec = replace(compose("auto")[0], updates=UpdateSetting(at="0 0 31 2 *", wait_s=-1, check=("/\r\nHost: x",)))
    assert [fault.path for fault in find_update_faults(spec)] == ["updates.at", "updates.wait", "updates.check"]
