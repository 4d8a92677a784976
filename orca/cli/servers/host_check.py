"""Show the doctor's check of the hosts that a command has just set up."""

from collections.abc import Mapping

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.cli.servers.connection import Connection, HostStepError
from orca.cli.servers.hosts import ask_node
from orca.commands.host_check import unreachable_ports
from orca.errors import NotAvailableError, Problem
from orca.model.events import Severity
from orca.model.monitoring.doctor import DoctorReply


def check_hosts(console: Console, member: Connection, hosts: Mapping[str, Connection]) -> None:
    """Print the findings for `hosts`, which are by node ID. Raises NotAvailableError if one is an error."""
    console.note("checking the hosts")
    try:
        nodes = ask_node(member, "/v1/doctor", DoctorReply).nodes
    except HostStepError as error:
        console.warning(f"the hosts were not checked: {error.message}; run `orca doctor`")
        return

    reports = []
    for node in nodes:
        if node.node in hosts and node.report is None:
            console.warning(f"{node.name} was not checked: {node.problem}; run `orca doctor`")
        elif node.node in hosts and node.report is not None:
            reports.append(node.report)
    findings = [finding for report in reports if report.host for finding in report.host.findings]
    findings += unreachable_ports(reports, {node: host.destination for node, host in hosts.items()})

    errors = []
    for finding in findings:
        text = clean(f"{finding.subject} {finding.message}" + (finding.mend and f". Fix: {finding.mend}"))
        if finding.severity is Severity.ERROR:
            errors.append(Problem(message=text))
        elif finding.severity is Severity.WARNING:
            console.warning(text)
        else:
            console.note(text)
    if errors:
        raise NotAvailableError(
            "the nodes run, but a host is not ready for services",
            problems=tuple(errors),
            hint="fix that, and repeat the command or run `orca doctor`",
        )
