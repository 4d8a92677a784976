"""Which tests `python -m tests` runs, and for how long."""

import json
import re

import pytest

import tests
import tests.__main__ as runner
from tests.support import schedule
from tests.support.junit import Counts, read_counts
from tests.support.paths import ROOT
from tests.support.results import Result

ALL = ["unit", "process", "system", "alone"]


@pytest.mark.parametrize(
    ("arguments", "has_checks", "tiers"),
    [
        ("", True, ["unit", "process"]),
        ("--ci", True, ["unit", "process", "system"]),
        ("--all", True, ALL),
        ("--nightly", True, ALL),
        ("--fast", True, ["unit"]),
        ("--only tests", False, ALL),
        ("--only lint", True, []),
        ("--only system --only guests", False, ["system", "guests"]),
        ("--only apps", False, ["apps"]),
        ("--only tests -- -x", False, ALL),
        ("--only tests -- tests/unit/docs", False, ["tests"]),
    ],
)
def test_options_select_stages(arguments, has_checks, tiers):
    checks, selected = runner.select(runner.parse_arguments(arguments.split()))
    assert (bool(checks), [tier.name for tier in selected]) == (has_checks, tiers)


@pytest.mark.parametrize(
    ("arguments", "length"),
    [
        ("", "short"),
        ("--fast", "short"),
        ("-- -x", "short"),
        ("--ci", "medium"),
        ("--ci --only system", "medium"),
        ("--all", "long"),
        ("--ci --all", "long"),
        ("--nightly", "nightly"),
        ("-k vote", "nightly"),
        ("--only system", "long"),
        ("-- tests/system/test_postgres.py", "nightly"),
    ],
)
def test_options_select_the_length(arguments, length):
    assert f"--length={length}" in runner.pytest_command(runner.UNIT, runner.parse_arguments(arguments.split()))


@pytest.mark.parametrize(
    ("arguments", "background"),
    [
        ("", ["format", "lint", "javascript", "types", "imports", "simulation"]),
        ("--ci", ["format", "lint", "javascript", "types", "imports", "simulation"]),
        ("--nightly", ["format", "lint", "javascript", "types", "imports", "simulation", "unit"]),
        ("--only lint --only process", []),
    ],
)
def test_every_stage_runs_once_and_none_that_depends_on_real_time_is_in_the_background(
    monkeypatch, arguments, background
):
    started = []

    def run_stage(stage, options, *background_functions):
        started.append((stage.name, bool(background_functions)))
        return stage.name

    monkeypatch.setattr(runner, "run_stage", run_stage)
    options = runner.parse_arguments(arguments.split())
    checks, tiers = runner.select(options)
    names = [stage.name for stage in (*checks, *tiers)]

    assert runner.run_stages(checks, tiers, options) == names
    assert sorted(name for name, _ in started) == sorted(names)
    assert [name for name, is_in_background in started if is_in_background] == background


@pytest.mark.parametrize(("ci", "counts"), [("", Counts(skipped=1)), ("true", Counts(failed=1))])
def test_javascript_check_without_npm_is_skipped_except_in_ci(monkeypatch, tmp_path, ci, counts):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("CI", ci)
    (check,), _ = runner.select(runner.parse_arguments(["--only", "javascript"]))
    assert runner.run_check(check).counts == counts


def test_every_test_file_is_in_a_tier():
    paths = [ROOT / path for tier in runner.TIERS for path in tier.paths.split()]
    assert [file for file in (ROOT / "tests").rglob("test_*.py") if not any(map(file.is_relative_to, paths))] == []


def test_extra_arguments_reach_pytest():
    options = runner.parse_arguments(["-k", "vote", "--", "-x", "--lf"])
    assert runner.pytest_command(runner.UNIT, options)[-4:] == ["-k", "vote", "-x", "--lf"]


def test_nightly_run_adds_third_party_suites_and_a_longer_time_limit():
    daily, nightly = (
        " ".join(runner.pytest_command(runner.UNIT, runner.parse_arguments(one))) for one in ([], ["--nightly"])
    )
    assert ("not third_party" in daily, "not third_party" in nightly) == (True, False)
    assert f"faulthandler_timeout={runner.SLOW_TEST_S}" in daily
    assert f"faulthandler_timeout={runner.LONG_TEST_S}" in nightly


def test_nightly_run_keeps_a_length_that_is_already_set():
    environment = {"ORCA_POWER_CUTS": "7"}
    runner.lengthen(environment)
    assert environment == {**runner.NIGHTLY, "ORCA_POWER_CUTS": "7"}


def test_nightly_run_sets_every_length_that_a_test_reads():
    text = "".join(path.read_text() for name in ("tests", "simulations") for path in (ROOT / name).rglob("*.py"))
    found = re.findall(r'environ\.get\("(ORCA_[A-Z_]+)", (?:"\d|"wireguard|SEEDS_DEFAULT)', text)
    lengths = {name for name in found if not name.startswith("ORCA_BENCH") and not name.endswith("_SEED")}
    assert lengths == set(runner.NIGHTLY)


def test_schedule_names_existing_files():
    durations = schedule.recorded_durations()
    timed = [*durations["medium"], *durations["long"]]
    assert [path for path in (*schedule.SHARED_CLUSTERS, *timed) if not (ROOT / path).exists()] == []


def test_longest_file_starts_first_and_a_file_without_a_duration_last(monkeypatch):
    durations = {"medium": {"a.py": 20, "b.py": 10}, "long": {"b.py": 90}}
    monkeypatch.setattr(schedule, "recorded_durations", lambda: durations)

    def order(length):
        return sorted(["c.py", "a.py", "b.py"], key=lambda file: schedule.rank(f"{file}::test_it", length))

    assert order("medium") == ["a.py", "b.py", "c.py"]
    assert order("long") == order("nightly") == ["b.py", "a.py", "c.py"]


def test_saved_durations_keep_the_files_that_were_not_measured(monkeypatch, tmp_path):
    file = tmp_path / "durations.json"
    file.write_text(json.dumps({"long": {"tests/bed.py": 50, "tests/javascript.py": 50, "tests/deleted.py": 50}}))
    monkeypatch.setattr(schedule, "DURATIONS", file)

    schedule.save_durations("long", {"tests/javascript.py": 1.5, "tests/conftest.py": 70.4})

    assert json.loads(file.read_text()) == {"long": {"tests/bed.py": 50, "tests/conftest.py": 70}}


def test_whole_ci_run_forgets_the_files_that_have_left_it_and_accounts_for_all_its_time(monkeypatch, tmp_path):
    moved, failed, slow, fast = (f"tests/system/test_{name}.py" for name in ("tutorial", "journal", "model", "recipes"))
    file = tmp_path / "durations.json"
    file.write_text(json.dumps({"medium": {moved: 200, failed: 50}, "rest_of_ci": 1}))
    monkeypatch.setattr(schedule, "DURATIONS", file)
    results = [Result(failed, 80, failed=["test_it"]), Result(slow, 70), Result(fast, 2)]

    schedule.save_ci_durations(results, 100, runner.CI_TIERS)

    assert json.loads(file.read_text()) == {"medium": {failed: 50, slow: 70}, "rest_of_ci": 20}


def test_tier_takes_its_files_divided_by_its_workers_but_at_least_its_longest_file():
    process = {f"tests/process/{number}.py": 10 for number in range(12)}
    system = {"tests/system/a.py": 100, "tests/system/b.py": 10}
    assert schedule.elapsed_s(process | system, runner.CI_TIERS) == 20 + 100


def test_ci_keeps_to_its_budget():
    """A new step has to replace an old one. Delete a test that another one covers, or mark it `long`."""
    assert schedule.expected_ci_s(runner.CI_TIERS) <= schedule.CI_BUDGET_S


def test_list_of_failures_names_existing_tests():
    text = "".join(path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    names = re.findall(r"`(test_\w+)`", tests.__doc__)
    assert len(names) == tests.__doc__.count("\n- ")
    assert [name for name in names if f"def {name}(" not in text] == []


def test_missing_report_counts_nothing(tmp_path):
    assert read_counts(tmp_path / "absent.xml") == Counts()


@pytest.mark.parametrize(
    ("counts", "line"),
    [
        (Counts(passed=123, skipped=4), "123 passed, 4 skipped in 61.2s"),
        (Counts(passed=3, failed=1), "1 failed, 3 passed in 61.2s"),
        (Counts(), "no tests ran in 61.2s"),
    ],
)
def test_summary_has_the_form_of_pytest(counts, line):
    assert runner.summary_line(counts, 61.2).strip("= ") == line
