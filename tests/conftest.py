"""What every test gets: the rules of what it may need, and the marker of the integration tests.

A test marked `docker` is skipped where no engine answers, one marked `serf`, `pebble`, `model`, `compose` or
`browser` where that is not installed, and the end of the run names it. With `CI=true` it may not be skipped, nor may
anything below `tests/integration`: there, a skip is a failure, because a machine that lost its engine would
otherwise look green.
"""

import contextlib
import functools
import os
import signal
import subprocess
from collections.abc import Generator
from pathlib import Path

import pytest

from orca.weights.model_paths import find_model
from simulations.bench.browser import why_no_browser
from tests.docker_compose import why_no_compose
from tests.images import engine_answers, ensure_image, why_no_docker
from tests.integration.node import WaitTimeoutError
from tests.llama_model import INSTALLED_MODEL, why_no_model
from tests.pebble import why_no_pebble
from tests.serf_agent import why_no_serf
from tests.wasm_apps.build import javascript_app, missing_toolchain, python_app

HERE = Path(__file__).parent
INTEGRATION = HERE / "integration"
NO_ENGINE = "no Docker engine answers"
NEEDS = ("docker", "serf", "pebble", "model", "compose", "browser", "wasm_apps")
ENGINE_BEDS = ("tests/acceptance/", "tests/cluster/test_bed", "tests/cluster/test_singleton.py")
"""Each runs three Docker engines under load. Two at once starve the daemons on two cores until they miss heartbeats."""


class SetupTimeoutError(Exception):
    """A fixture timed out before the test began. No other failure is retried."""


@functools.cache
def docker_refusal() -> str:
    """Why Docker cannot be used here, empty when it can; asked once."""
    named = os.environ.get("DOCKER_HOST", "")
    if named and not engine_answers(Path(named.removeprefix("unix://"))):
        return f"{NO_ENGINE} at {named}"
    reason = why_no_docker()
    return reason if not reason or reason.startswith(NO_ENGINE) else f"{NO_ENGINE}: {reason}"


def pytest_configure() -> None:
    """Undo what a script does to a job in its background: what the tests start must hear Ctrl-C.

    Also hide the installed language model, or every node with an alert would load it.
    """
    os.environ.setdefault(INSTALLED_MODEL, str(find_model(os.environ) or ""))
    os.environ["ORCA_MODELS_DIR"] = os.devnull
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes() -> None:
    """Create the shared image before the workers start: a second import would move its tag under a running test."""
    if not docker_refusal():
        ensure_image()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    """Give all of `ENGINE_BEDS` to one worker, and share out the other tests by file."""
    from xdist.scheduler import LoadFileScheduling

    class Scheduling(LoadFileScheduling):
        def _split_scope(self, nodeid):
            return "engine beds" if nodeid.startswith(ENGINE_BEDS) else super()._split_scope(nodeid)

    return Scheduling(config, log) if config.getvalue("dist") == "loadfile" else None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Everything below `tests/integration`, and everything with Docker or Serf, is an integration test.

    One whose set-up times out gets a second try, which the summary reports with the first failure.
    """
    may_rerun = config.pluginmanager.hasplugin("rerunfailures")
    for item in items:
        if INTEGRATION in item.path.parents or any(map(item.get_closest_marker, NEEDS)):
            item.add_marker(pytest.mark.integration)
        if may_rerun and item.get_closest_marker("integration"):
            item.add_marker(pytest.mark.flaky(reruns=1, only_rerun=[SetupTimeoutError]))


@pytest.hookimpl(wrapper=True, specname="pytest_runtest_setup")
def pytest_flag_setup_timeout() -> Generator[None, None, None]:
    """Distinguish a timeout in a fixture from one in the test."""
    try:
        return (yield)
    except WaitTimeoutError as error:
        raise SetupTimeoutError(str(error)) from error


@pytest.hookimpl(tryfirst=True, optionalhook=True)
def pytest_handlecrashitem() -> bool:
    """Keep pytest-rerunfailures from retrying a test that hung or crashed its xdist worker."""
    return True


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Build the Wasm apps before the test's time limit starts. If that fails, the test tries again and reports it."""
    if item.get_closest_marker("wasm_apps") and not missing_toolchain():
        with contextlib.suppress(AssertionError, OSError, subprocess.SubprocessError):
            python_app()
            javascript_app()
    return (yield)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test where that is missing which it is marked with."""
    if item.get_closest_marker("docker") and (refusal := docker_refusal()):
        pytest.skip(refusal)
    if item.get_closest_marker("serf") and (refusal := why_no_serf()):
        pytest.skip(refusal)
    if item.get_closest_marker("pebble") and (refusal := why_no_pebble()):
        pytest.skip(refusal)
    if item.get_closest_marker("model") and (refusal := why_no_model()):
        pytest.skip(refusal)
    if item.get_closest_marker("compose") and (refusal := why_no_compose()):
        pytest.skip(refusal)
    if item.get_closest_marker("browser") and (refusal := why_no_browser()):
        pytest.skip(refusal)
    if item.get_closest_marker("wasm_apps") and (refusal := missing_toolchain()):
        pytest.skip(refusal)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """In CI, turn a skip for want of an engine or a network into a failure."""
    report = yield
    is_owed = any(map(item.get_closest_marker, NEEDS)) or INTEGRATION in item.path.parents
    if report.skipped and is_owed and os.environ.get("CI") == "true" and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
        report.outcome = "failed"
        report.longrepr = f"{item.nodeid} was skipped, and with CI=true it has to run ({reason})"
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Name the tests that did not run, and why; and those that needed a second try, with what failed in the first."""
    by_reason: dict[str, list[str]] = {}
    for report in terminalreporter.stats.get("skipped", []):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
        by_reason.setdefault(reason.removeprefix("Skipped: "), []).append(report.nodeid)
    for reason, names in by_reason.items():
        terminalreporter.write_line(f"{len(names)} skipped, {reason}:")
        for name in names:
            terminalreporter.write_line(f"  {name}")
    again = terminalreporter.stats.get("rerun", [])
    for report in again:
        terminalreporter.section(f"first try of {report.nodeid}", sep="-")
        terminalreporter.write_line(report.longreprtext)
