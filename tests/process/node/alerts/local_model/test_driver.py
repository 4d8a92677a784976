"""The local model driver: process lifecycle and error reporting."""

import os
import random
import signal
import sys
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest
import trio

from node.alerts.local_model import driver
from node.alerts.local_model.driver import LocalModel
from node.alerts.local_model.messages import Completion
from node.alerts.local_model.restart_backoff import FIRST_S
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.model.monitoring.doctor import ModelReport
from tests.support.node.cluster.pki.cluster import SetClock

pytestmark = pytest.mark.long

FAKE = (sys.executable, "-m", "tests.process.node.alerts.local_model.fake_child")
PATIENCE_S = 30.0


def request(prompt="x"):
    return Completion(prefix="", prompt=prompt, grammar="", tokens_max=1)


@pytest.fixture
def config(tmp_path: Path) -> AiSection:
    (tmp_path / "model.gguf").write_text("good")
    return AiSection(model=str(tmp_path / "model.gguf"))


@asynccontextmanager
async def running(
    config: AiSection, answer_s: float = PATIENCE_S, clock: SetClock | None = None
) -> AsyncGenerator[LocalModel]:
    llama = LocalModel(config, clock or SetClock(), random.Random(1), command=FAKE, hung_after_s=answer_s)
    with trio.fail_after(2 * PATIENCE_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(llama.run)
            yield llama
            nursery.cancel_scope.cancel()
    assert llama.process_id is None


async def until(holds: Callable[[], bool]) -> None:
    with trio.fail_after(PATIENCE_S):
        while not holds():  # noqa: ASYNC110 - another process does it
            await trio.sleep(0.01)


async def test_model_process_starts_on_demand_and_exits_when_idle(config: AiSection) -> None:
    async with running(msgspec.structs.replace(config, idle_s=0.05)) as llama:
        assert llama.process_id is None
        assert (await llama.complete(request(), PATIENCE_S)).text == "x"
        await until(lambda: llama.process_id is None)
        assert (await llama.complete(request(), PATIENCE_S)).text == "x"


async def test_concurrent_questions_are_queued_and_excess_is_rejected(config: AiSection) -> None:
    refused: list[str] = []
    answered: list[int] = []

    async def ask(llama: LocalModel) -> None:
        try:
            await llama.complete(request(), PATIENCE_S)
        except NotAvailableError as error:
            refused.append(error.message)
        else:
            answered.append(1)

    async with running(config) as llama, trio.open_nursery() as nursery:
        for _ in range(1000):
            nursery.start_soon(ask, llama)
    assert len(answered) >= driver.WAITING_MAX
    assert len(refused) + len(answered) == 1000
    assert set(refused) == {"the model is busy: 8 requests are queued"}


@pytest.mark.parametrize(
    ("order", "reason"),
    [("die", "SIGKILL"), ("babble", "invalid response"), ("hang", "timed out|within")],
)
async def test_failed_process_reports_why_and_restarts_after_a_delay(
    config: AiSection, order: str, reason: str
) -> None:
    clock = SetClock()
    async with running(config, 4.0 if order == "hang" else PATIENCE_S, clock) as llama:
        with pytest.raises(NotAvailableError, match=reason):
            await llama.complete(request(order), PATIENCE_S)
        await until(lambda: llama.process_id is None)
        with pytest.raises(NotAvailableError, match="retrying in"):
            await llama.complete(request(), PATIENCE_S)
        clock.now_s += 2 * FIRST_S
        assert not llama.unavailable_reason()
        if order != "hang":  # the short timeout also covers startup, which may take longer on a busy host
            assert (await llama.complete(request(), PATIENCE_S)).text == "x"


async def test_process_killed_between_questions_loses_one_answer(config: AiSection) -> None:
    async with running(config) as llama:
        await llama.complete(request(), PATIENCE_S)
        assert llama.process_id is not None
        os.kill(llama.process_id, signal.SIGKILL)
        with pytest.raises(NotAvailableError, match="SIGKILL"):
            await llama.complete(request(), PATIENCE_S)
        assert dict(llama.counts) == {("answered",): 1, ("unanswered",): 1}


async def test_missing_prerequisite_is_reported_and_starts_nothing(config: AiSection, tmp_path: Path) -> None:
    (tmp_path / "bad.gguf").write_text("bad")
    for changed, reason in (
        ({"enabled": False}, "disabled"),
        ({"model": str(tmp_path / "none.gguf")}, "none.gguf not found"),
        ({"model": str(tmp_path / "bad.gguf")}, "cannot load"),
    ):
        async with running(msgspec.structs.replace(config, **changed)) as llama:
            with pytest.raises(NotAvailableError, match=reason):
                await llama.complete(request(), PATIENCE_S)


async def test_caller_that_gives_up_leaves_the_process_running(config):
    async with running(config) as llama:
        await llama.complete(request(), PATIENCE_S)
        process = llama.process_id
        with pytest.raises(NotAvailableError, match="did not respond within"):
            await llama.complete(request("hang"), 0.05)
        assert llama.process_id == process


def test_newest_model_that_fits_the_memory_limit_is_used(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCA_MODELS_DIR", str(tmp_path))
    for age, name, size in ((2, "small-0123abcd", 100 << 20), (1, "large-0123abcd", 1000 << 20)):
        with (tmp_path / f"{name}.gguf").open("wb") as file:
            file.truncate(size)
        os.utime(tmp_path / f"{name}.gguf", (1000 - age, 1000 - age))
    names = [LocalModel(AiSection(memory_bytes_max=one << 30), SetClock(), random.Random(1)).name for one in (1, 2)]
    assert names == ["small", "large"]


def rewrite(config, content):
    """Change the model's file. Its time is set too, because two quick writes may get the same one."""
    file = Path(config.model)
    modified_s = file.stat().st_mtime + 1
    file.write_text(content)
    os.utime(file, (modified_s, modified_s))


async def test_report_tests_an_unused_model_only_once(config):
    async with running(msgspec.structs.replace(config, idle_s=0.05)) as llama:
        assert await llama.report(PATIENCE_S) == ModelReport(file=config.model)
        await until(lambda: llama.process_id is None)
        assert await llama.report(0) == ModelReport(file=config.model)


@pytest.mark.parametrize(("content", "reason"), [("bad", "cannot load"), ("die", "SIGKILL"), ("babble", "invalid")])
async def test_fault_is_found_before_any_request_and_ends_when_the_file_changes(config, content, reason):
    rewrite(config, content)
    async with running(config) as llama:
        report = await llama.report(PATIENCE_S)
        assert report.is_fault
        assert reason in report.problem
        assert await llama.report(0) == report

        rewrite(config, "good")  # the clock stands still, so the backoff has not passed
        assert await llama.report(PATIENCE_S) == ModelReport(file=config.model)


async def test_crash_is_reported_until_a_request_succeeds(config):
    clock = SetClock()
    async with running(config, clock=clock) as llama:
        await llama.complete(request(), PATIENCE_S)
        with pytest.raises(NotAvailableError, match="SIGKILL"):
            await llama.complete(request("die"), PATIENCE_S)
        clock.now_s += 2 * FIRST_S
        assert (await llama.report(PATIENCE_S)).is_fault

        await llama.complete(request(), PATIENCE_S)
        assert await llama.report(0) == ModelReport(file=config.model)


async def test_new_file_is_not_judged_by_the_process_of_the_old_one(config):
    async with running(config) as llama:
        await llama.complete(request(), PATIENCE_S)
        rewrite(config, "bad")
        assert "cannot load" in (await llama.report(PATIENCE_S)).problem


async def test_reports_share_one_test_and_its_hang_becomes_a_fault(config):
    rewrite(config, "hang")
    async with running(config, answer_s=1.0) as llama:
        for _ in range(2 * driver.WAITING_MAX):
            assert await llama.report(0) == ModelReport(file=config.model, problem="the test is still running")
        report = await llama.report(PATIENCE_S)
    assert report.is_fault
    assert "timed out" in report.problem


async def test_absent_or_disabled_model_is_no_fault_but_a_missing_configured_file_is(config, tmp_path):
    rewrite(config, "bad")
    for unused in (AiSection(), msgspec.structs.replace(config, enabled=False)):
        async with running(unused) as llama:
            assert await llama.report() == ModelReport()
    async with running(AiSection(model=str(tmp_path / "none.gguf"))) as llama:
        assert (await llama.report()).is_fault


async def test_model_without_llama_cpp_is_a_fault(config, monkeypatch):
    monkeypatch.setitem(sys.modules, "llama_cpp", None)
    report = await LocalModel(config, SetClock(), random.Random(1)).report()
    assert report.is_fault
    assert "llama-cpp-python is not installed" in report.problem
