"""Answers from the specs of services: settings and dependencies. No I/O."""

from typing import Final

from node.alerts.ask.cited_statements import listed, state_statement
from node.alerts.ask.fact_types import Facts, name_of
from node.core.secrets.redaction import quotable
from orca.model.alerts.ask import Statement
from orca.model.references.mentions import dependencies_of
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.units import format_bytes, format_cpu

SIBLINGS_MAX: Final = 200
"""Finding the users of a service compares every pair of specs in its project."""


def settings(facts: Facts, spec: ServiceSpec) -> list[Statement]:
    """Report the command, environment, limits and health check."""
    name, limits = name_of(spec.id), spec.resources
    texts = []
    if isinstance(spec.source, ContainerImage) and spec.source.command:
        texts.append(f"{name} runs: {quotable(' '.join(spec.source.command))}")
    variables = [quotable(f"{key}={value}") for key, value in spec.env.items()]
    texts.append(f"{name} sets {listed(variables)}." if variables else f"{name} sets no environment variables.")
    memory = (
        "no memory limit" if limits.memory_bytes is None else f"a memory limit of {format_bytes(limits.memory_bytes)}"
    )
    cpu = "no CPU limit" if limits.cpu_milli is None else f"a CPU limit of {format_cpu(limits.cpu_milli)} cores"
    texts.append(f"Each replica of {name} has {memory} and {cpu}.")
    return [_from_spec(facts, spec, text) for text in texts]


def dependencies(facts: Facts, spec: ServiceSpec) -> list[Statement]:
    """Report the services that `spec` refers to, and those that refer to it."""
    name = name_of(spec.id)
    siblings = [one for one in facts.specs.values() if one.project == spec.project][:SIBLINGS_MAX]
    used = [name_of(one) for one in facts.dependencies(spec.id)]
    users = [name_of(one.id) for one in siblings if spec.id in dependencies_of(one, (spec,), (), ())]
    return [
        _from_spec(
            facts, spec, f"{name} uses {listed(used)}." if used else f"The spec of {name} names no other service."
        ),
        _from_spec(facts, spec, f"{name} is used by {listed(users)}." if users else f"No other spec names {name}."),
    ]


def _from_spec(facts: Facts, spec: ServiceSpec, text: str) -> Statement:
    return state_statement(facts, text, f"spec of {name_of(spec.id)}", f"orca export {name_of(spec.id)}")
