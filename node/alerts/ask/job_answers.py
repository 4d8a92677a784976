"""Answers about jobs and their runs. No I/O."""

from collections.abc import Iterator

from node.alerts.ask.cited_statements import Check, ago, check_statements, listed, reason_of, rule_statements
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.question_parser import Question
from orca.model.alerts.ask import Statement
from orca.model.alerts.views import AlertRule
from orca.model.replicas.allocation import Phase
from orca.model.services.run_names import owner_of
from orca.model.services.views import ServiceView
from orca.model.units import format_duration
from orca.specs.cron_schedule import next_after


def is_job(service: ServiceView) -> bool:
    """Return whether `service` runs to completion, once or on a schedule."""
    return service.is_job or service.schedule is not None


def jobs(question: Question, facts: Facts) -> list[Statement]:
    """Report the last run of the named jobs, or of all."""
    checks = [check for one in _jobs(facts) if question.covers(one.id) for check in _checks(facts, one)]
    named = listed([name_of(one) for one in question.services])
    none = Check(
        f"Orca does not run {named} as a job, and cannot see jobs inside a service" if named else "No jobs are deployed"
    )
    alerts = [] if named else rule_statements(facts, AlertRule.RUN_OVERDUE, AlertRule.RUN_TIMED_OUT)
    return alerts + check_statements(facts, checks or [none], "status", "orca ps --all")


def job(facts: Facts, service: ServiceView) -> list[Statement]:
    """Report the last and the next run of a job."""
    name = name_of(service)
    return check_statements(facts, _checks(facts, service), f"status of {name}", f"orca logs {name} --since 1d")


def failed_jobs(facts: Facts) -> list[Statement]:
    """Report the jobs whose last run did not succeed."""
    checks = [check for one in _jobs(facts) for check in _checks(facts, one) if not check.is_good]
    return check_statements(facts, checks, "status", "orca ps --all")


def _jobs(facts: Facts) -> list[ServiceView]:
    return [one for one in facts.services if is_job(one) and owner_of(one.id) == one.id]


def _checks(facts: Facts, service: ServiceView) -> Iterator[Check]:
    name = name_of(service)
    runs = [one for one in facts.services if one.id.startswith(f"{service.id}-") and owner_of(one.id) == service.id]
    runs += [service] if service.schedule is None else []
    if not runs:
        yield Check(f"{name} has no recorded run")
    latest = sorted(runs, key=lambda one: -one.rollout.started_at_ms)
    for run, which in zip(latest, ("last", "previous"), strict=False):
        outcome, is_good = _outcome(run)
        yield Check(
            f"The {which} run of {name}, from {ago(facts, run.rollout.started_at_ms)}, {outcome}", is_good is not False
        )
        if is_good is not None:
            break
    if service.schedule is not None and service.is_stopped:
        yield Check(f"The schedule of {name} is suspended")
    elif service.schedule and service.schedule.cron and (next_ms := next_after(service.schedule, facts.now_ms)):
        yield Check(f"The next run of {name} is due in {format_duration((next_ms - facts.now_ms) // 1000)}")


def _outcome(run: ServiceView) -> tuple[str, bool | None]:
    """Describe a run, and return whether it succeeded; None if that is still open."""
    replicas = [one for one in run.allocations if one.desired.value == "running"] or list(run.allocations)
    if failed := next((one for one in replicas if one.phase in {Phase.FAILED, Phase.BACKOFF}), None):
        code = f" with exit code {failed.exit_code}" if failed.exit_code else reason_of(failed.reason)
        return f"failed{code}", False
    if replicas and all(one.phase is Phase.COMPLETED for one in replicas):
        return "succeeded", True
    if run.is_stopped:
        return "was stopped", False
    if run.blocked:
        return f"cannot start{reason_of(run.blocked)}", False
    if any(one.is_unknown or one.silent_ms is not None for one in replicas):
        return "cannot be checked, because its node or runtime is down", False
    return ("is still running" if any(one.phase is Phase.RUNNING for one in replicas) else "has no result yet"), None
