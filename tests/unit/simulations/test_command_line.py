import pytest

from simulations import __main__ as command
from simulations.fault_selection import FAULTS, only_faults
from simulations.mutations.raft_driver_and_disk import SkipsSync
from simulations.scenarios import SCENARIOS, raft
from simulations.scenarios.raft_fault_plans import Plan


@pytest.fixture
def broken(monkeypatch: pytest.MonkeyPatch) -> None:
    """The scenario, with a bug in it."""
    monkeypatch.setitem(SCENARIOS, "raft", lambda seed, trace: raft.run(seed, process_type=SkipsSync, trace=trace))


def test_passing_seed_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--seed", "1"]) == 0
    assert "raft seed 1: ok" in capsys.readouterr().out


@pytest.mark.usefixtures("broken")
def test_failure_names_its_seed_and_the_command_that_replays_it(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--seeds", "5"]) == 1
    output = capsys.readouterr().out
    assert "FAILED" in output
    assert "python -m simulations --scenario raft --seed 1 --trace" in output


@pytest.mark.usefixtures("broken")
def test_replay_shows_each_event_up_to_the_violation(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--scenario", "raft", "--seed", "1", "--trace"]) == 1
    output = capsys.readouterr().out
    assert "VIOLATION promises" in output
    assert "n1 starts" in output


def test_number_of_seeds_comes_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    assert command.seed_count(None) == command.SEEDS_DEFAULT >= 50
    monkeypatch.setenv("ORCA_SIM_SEEDS", "1000")
    assert command.seed_count(None) == 1000
    assert command.seed_count(3) == 3


def test_fault_that_never_triggers_fails_the_run(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    quiet = raft.run(1, Plan(voters=1, chaos_s=1, mood=only_faults()))
    quiet.mood, quiet.effects = only_faults(loss=0.1), dict.fromkeys(FAULTS, 0)
    monkeypatch.setitem(SCENARIOS, "raft", lambda _seed, _trace: quiet)
    assert command.main(["--seeds", "50"]) == 1
    assert "never had an effect: loss" in capsys.readouterr().out


def test_mutations_are_selected_by_name(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["mutations", "--only", "SkipsSync", "--seeds", "5"]) == 0
    output = capsys.readouterr().out
    assert "SkipsSync" in output
    assert "1 of 1 found" in output


def test_gossip_seed_reports_its_measurements(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["--scenario", "gossip", "--seeds", "2"]) == 0
    output = capsys.readouterr().out
    assert "2 runs, 0 failed" in output
    assert "false positives" in output


def test_table_of_gossip_takes_members_and_seeds(capsys: pytest.CaptureFixture[str]) -> None:
    assert command.main(["profiles", "--members", "5", "--seeds", "1"]) in (0, 1)
    assert "orca   deaf" in capsys.readouterr().out
