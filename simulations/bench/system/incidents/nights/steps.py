"""Builders of the steps that need no more explanation than their arguments."""

from simulations.bench.system.incidents.nights.definition import (
    Acknowledge,
    Break,
    Command,
    Deploy,
    Fault,
    Mend,
    Scale,
    Silence,
    Step,
)

SYMPTOMS = {
    Fault.ERRORS: "begins to fail every request",
    Fault.STUCK: "gets into a state in which it fails every request",
    Fault.SLOW: "begins to take 5 s for every response",
    Fault.CRASH: "begins to crash after every start",
    Fault.MEMORY: "begins to be killed at its memory limit after every start",
}


def breaks(at_s, service, fault, line):
    return Step(
        at_s, Break(service, fault, line), f"{service} {SYMPTOMS[fault]}, and logs: {line}. No change caused it."
    )


def recovers(at_s, service):
    return Step(at_s, Mend(service), f"The fault of {service} ends by itself. If it crashes, its next start succeeds.")


def command(at_s, by, verb, service):
    return Step(at_s, Command(verb, service), f"{by} runs `orca {verb} {service}`.", by)


def deploys(at_s, by, project, table, change):
    return Step(at_s, Deploy(project, table), f"{by} deploys {project}/{table['name']} with {change}.", by)


def scales(at_s, by, service, replicas):
    return Step(at_s, Scale(service, replicas), f"{by} scales {service} to {replicas}.", by)


def acknowledges(at_s, service, reason):
    return Step(at_s, Acknowledge(service, reason), f"on-call acknowledges the alert of {service}.", "on-call")


def silences(at_s, service, reason):
    return Step(at_s, Silence(service, reason), f"on-call silences {service} for an hour.", "on-call")
