"""Hooks for all tiers: lengths, prerequisites, the logs of failed tests, and the order in which workers get files.

A test whose marker names a missing prerequisite is skipped, and the end of the run lists it. With `CI=true` every skip
is a failure, because a machine that has lost its Docker engine would otherwise look green. No test is retried.
"""

import contextlib
import functools
import os
import signal
import subprocess
from pathlib import Path

import pytest

from orca.weights.model_paths import find_model
from tests.support import failure_logs, lengths
from tests.support.browser import why_no_browser
from tests.support.docker_compose import why_no_compose
from tests.support.images import engine_answers, ensure_image, why_no_docker
from tests.support.llama_model import INSTALLED_MODEL, why_no_model
from tests.support.oidc.provider import why_no_provider
from tests.support.pebble import why_no_pebble
from tests.support.results import ResultWriter
from tests.support.schedule import rank, work_unit
from tests.support.serf_agent import why_no_serf
from tests.support.wasm_apps.build import machine_code, missing_toolchain

NO_ENGINE = "no Docker engine answers"


@functools.cache
def missing_docker():
    """Return why Docker cannot be used, or an empty string."""
    named = os.environ.get("DOCKER_HOST", "")
    if named and not engine_answers(Path(named.removeprefix("unix://"))):
        return f"{NO_ENGINE} at {named}"
    reason = why_no_docker()
    return reason if not reason or reason.startswith(NO_ENGINE) else f"{NO_ENGINE}: {reason}"


PREREQUISITES = {
    "docker": missing_docker,
    "serf": why_no_serf,
    "pebble": why_no_pebble,
    "model": why_no_model,
    "compose": why_no_compose,
    "browser": why_no_browser,
    "wasm_apps": missing_toolchain,
    "oidc": why_no_provider,
}
"""By marker, a function that returns why its tests cannot run."""


def pytest_addoption(parser):
    parser.addoption(
        "--length", choices=lengths.LENGTHS, default=lengths.NIGHTLY, help="leave out the tests of longer runs"
    )
    parser.addoption("--results", type=Path, help="append the result of each test file to this file")


def _let_children_receive_signals():
    """Handle SIGINT and SIGHUP if they are ignored. A child inherits an ignored signal, but not a handler."""
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:  # in a script's background job
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:  # under nohup, where this process should survive it
        signal.signal(signal.SIGHUP, lambda *_: None)


def pytest_configure(config):
    """Hide the installed language model, or every node with an alert would load it."""
    os.environ.setdefault(INSTALLED_MODEL, str(find_model(os.environ) or ""))
    os.environ["ORCA_MODELS_DIR"] = os.devnull
    _let_children_receive_signals()
    if results := config.getoption("results"):
        config.pluginmanager.register(ResultWriter(results))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes():
    """Create the shared image before the workers start: a second import would move its tag under a running test."""
    if not missing_docker():
        ensure_image()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    from xdist.scheduler import LoadFileScheduling

    class Scheduling(LoadFileScheduling):
        def _split_scope(self, nodeid):
            return work_unit(nodeid)

    return Scheduling(config, log) if config.getvalue("dist") == "loadfile" else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    run_length = config.getoption("length")
    selected, deselected = [], []
    for item in items:
        is_included = lengths.includes(run_length, lengths.length_of(item))
        (selected if is_included else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = sorted(selected, key=lambda item: rank(item.nodeid, run_length))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session):
    """Build the Wasm apps before any worker starts a test. If that fails, the tests try again and report it."""
    is_needed = any(item.get_closest_marker("wasm_apps") for item in session.items)
    if is_needed and not session.config.option.collectonly and not missing_toolchain():
        with contextlib.suppress(AssertionError, OSError, subprocess.SubprocessError):
            machine_code()


def pytest_runtest_logstart():
    failure_logs.begin_test()


def pytest_runtest_setup(item):
    for marker, why_missing in PREREQUISITES.items():
        if item.get_closest_marker(marker) and (reason := why_missing()):
            pytest.skip(reason)


def _skip_reason(report):
    return (report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)).removeprefix(
        "Skipped: "
    )


def _fail_skip_in_ci(report):
    if report.skipped and os.environ.get("CI") == "true":
        report.longrepr = f"{report.nodeid} was skipped, and with CI=true it has to run ({_skip_reason(report)})"
        report.outcome = "failed"
    return report


def _keep_logs(report):
    """Save the logs of the nodes that a failed test used, and add their ends to its report."""
    logs = failure_logs.current_logs()
    if not logs:
        return
    directory = failure_logs.save(logs, f"{report.nodeid}-{report.when}")
    report.sections.append((f"logs in {directory}; {failure_logs.machine_load()}", failure_logs.tails(logs)))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    report = yield
    if report.failed:
        _keep_logs(report)
    return _fail_skip_in_ci(report)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _fail_skip_in_ci((yield))


def pytest_terminal_summary(terminalreporter):
    """List the skipped tests by reason."""
    by_reason = {}
    for report in terminalreporter.stats.get("skipped", []):
        by_reason.setdefault(_skip_reason(report), []).append(report.nodeid)
    for reason, names in by_reason.items():
        terminalreporter.write_line(f"{len(names)} skipped, {reason}:")
        for name in names:
            terminalreporter.write_line(f"  {name}")
