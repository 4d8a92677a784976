"""The subcommand table: name, help group, implementing module and summary.

It drives both `orca --help`, which imports no parser, and the parser's lazy loading of commands. Every run imports this
module, so it must import almost nothing.
"""

from collections import namedtuple

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

Subcommand = namedtuple("Subcommand", ("name", "group", "module", "summary"))
"""Table entry. `module` defines the asyncclick command as `<name>_command`."""

_ROWS_BY_GROUP = {
    "Start": (
        ("init", "cluster.init_and_upgrade", "Install Orca on servers over SSH and create a cluster."),
        ("up", "up_and_join", "Run a node on this host."),
        ("join", "up_and_join", "Join an existing cluster and run the node."),
        ("system", "cluster.system", "Install, inspect or remove the node's systemd unit."),
        ("token", "cluster.tokens_and_ca", "Manage join tokens and API tokens."),
        ("leave", "cluster.tokens_and_ca", "Leave the cluster and stop the node."),
        ("demo", "demos.command", "Run a self-contained demo of deployment and recovery."),
        ("context", "cluster.contexts", "Save clusters and switch between them."),
        ("login", "cluster.login", "Sign in to a cluster with single sign-on."),
        ("logout", "cluster.login", "End the session from `orca login`."),
        ("whoami", "cluster.login", "Show your name, role and projects in the cluster."),
        ("sso", "cluster.sso", "Set up single sign-on, and decide who may sign in."),
        ("shell", "shell", "Start an interactive shell with completion."),
    ),
    "Change": (
        ("deploy", "services.deploy_and_plan", "Deploy services from files and wait until they are healthy."),
        ("plan", "services.deploy_and_plan", "Show what a deploy would change."),
        ("updates", "services.updates", "List, apply or skip the new images of followed tags."),
        ("webhook", "services.webhooks", "Manage webhooks that deploy a Git branch on push."),
        ("generate", "services.generate", "Generate a service file from a short description."),
        ("run", "replicas.run_one_off", "Run a one-off command in a new replica."),
        ("exec", "replicas.exec", "Run a command in a running replica."),
        ("cp", "replicas.copy_files", "Copy files to or from a replica, or from a backup."),
        ("forward", "replicas.port_forward", "Forward a local port to a service."),
        ("scale", "services.lifecycle", "Set the number of replicas: orca scale web=3 api=2."),
        ("restart", "services.lifecycle", "Restart the replicas of a service, one at a time."),
        ("promote", "services.lifecycle", "Promote a canary or blue-green revision."),
        ("pause", "services.lifecycle", "Pause a rollout."),
        ("resume", "services.lifecycle", "Resume a paused rollout."),
        ("rollback", "services.lifecycle", "Roll back a service or a project."),
        ("stop", "services.lifecycle", "Stop all replicas but keep the service."),
        ("start", "services.lifecycle", "Start a stopped service."),
        ("maintenance", "ingress.routes_and_maintenance", "Turn a service's maintenance page on or off."),
        ("lock", "services.deploy_locks", "Manage deploy locks."),
        ("quota", "services.quotas", "Limit a project's total CPU, memory and replica count."),
        ("address", "ingress.public_address", "Keep DNS records or a floating IP on live nodes."),
        ("domain", "ingress.shared_domains", "Give the dashboard a domain, or share one."),
        ("secrets", "services.secrets", "Manage secrets."),
        ("registry", "services.registry_login", "Manage image registry credentials for all nodes."),
        ("rm", "services.removal", "Remove services and their replicas."),
        ("down", "services.removal", "Remove all services of a project, by default keeping its data."),
    ),
    "Data": (
        ("volume", "data.volumes", "List, move and remove volumes."),
        ("backup", "data.backups.commands", "Create, verify and restore encrypted backups."),
        ("restore", "data.restores.commands", "Return a project or a volume to an earlier time."),
        ("switchover", "data.failover", "Move a project or a replicated database to a standby."),
    ),
    "Nodes": (
        ("nodes", "cluster.nodes_and_gossip", "List nodes, add servers, or remove a node permanently."),
        ("upgrade", "cluster.init_and_upgrade", "Upgrade every node to this build, one at a time."),
        ("label", "cluster.placement_commands", "List, set or remove node labels."),
        ("cordon", "cluster.placement_commands", "Mark a node as unschedulable."),
        ("uncordon", "cluster.placement_commands", "Mark a node as schedulable."),
        ("drain", "cluster.placement_commands", "Move all replicas off a node."),
        ("undrain", "cluster.placement_commands", "Mark a drained node as schedulable."),
        ("rebalance", "cluster.rebalance", "Move replicas to less loaded nodes."),
        ("quorum", "cluster.quorum", "Show Raft voters and replication, or recover a lost quorum."),
        ("ca", "cluster.tokens_and_ca", "Show or rotate the cluster's certificate authority."),
        ("certs", "ingress.acme_certificates", "Manage public TLS certificates (ACME)."),
        ("gossip", "cluster.nodes_and_gossip", "Show gossip status, manage its keys, pause or resume it."),
        ("model", "alerting.language_model", "List or download this host's language model."),
    ),
    "Look": (
        ("top", "top.command", "Show a live dashboard of the cluster."),
        ("web", "monitoring.web", "Open the web dashboard with a one-time login link."),
        ("status", "monitoring.status_commands", "Show the cluster, or one service, replica or node."),
        ("ls", "monitoring.list_and_inspect", "List services."),
        ("ps", "monitoring.status_commands", "List replicas and their state."),
        ("inspect", "monitoring.list_and_inspect", "Show details of services, replicas or nodes as JSON."),
        ("export", "services.export", "Print running services as a service file."),
        ("why", "cluster.placement_commands", "Explain where a service's replicas are placed, and why."),
        ("routes", "ingress.routes_and_maintenance", "List ingress routes and their replicas."),
        ("logs", "replicas.logs", "Show the logs of a project, service or replica."),
        ("stats", "monitoring.status_commands", "Show CPU, memory and network usage."),
        ("disk", "data.disk", "Show what uses each node's disk, and how to free it."),
        ("events", "monitoring.events", "Show cluster events."),
        ("ask", "alerting.ask", "Answer a question about the cluster."),
        ("alerts", "alerting.alerts", "List, explain, acknowledge and silence alerts."),
        ("history", "monitoring.status_commands", "List the revisions of a service."),
        ("audit", "monitoring.status_commands", "Show the audit log."),
        ("doctor", "monitoring.doctor", "Diagnose cluster problems and suggest fixes."),
        ("version", "monitoring.status_commands", "Show the client and node versions."),
        ("completion", "completion", "Print the shell completion script for bash, zsh or fish."),
    ),
}
"""For each heading of the help, the name of each command, its module below `orca.cli`, and its summary."""
SUBCOMMANDS = tuple(
    Subcommand(name, group, f"orca.cli.{module}", summary)
    for group, rows in _ROWS_BY_GROUP.items()
    for name, module, summary in rows
)

HOST_COMMANDS = frozenset(("init", "up", "join", "system", "demo", "context", "generate", "model", "completion"))
"""Commands that act on this host, and therefore ignore the current context."""
READ_ONLY_COMMANDS = frozenset(
    (
        *("status", "ls", "ps", "inspect", "export", "why", "routes", "ask", "logs", "stats", "events", "history"),
        *("audit", "disk", "doctor", "version"),
    )
)
"""Commands that are read-only with any arguments, and therefore safe to retry."""
READ_ONLY_FORMS = frozenset(
    (
        "backup",
        "backup ls",
        "address",
        "address ls",
        "domain",
        "domain ls",
        "quota",
        "quota ls",
        "updates",
        "updates ls",
        "registry",
        "registry ls",
        "sso",
        "sso show",
        "volume",
        "volume ls",
        "whoami",
        "volume inspect",
        "webhook",
        "webhook ls",
        "alerts",
        "alerts ls",
        "alerts show",
        "alerts explain",
        "alerts report",
        "alerts silences",
        "alerts ask",
    )
)
"""Read-only forms of commands that can also make changes."""

ALIASES = {
    **{f"{name}s": name for name in ("backup", "context", "domain", "label", "lock", "model", "quota", "token")},
    **{f"{name}s": name for name in ("volume", "webhook")},
    **{name: f"{name}s" for name in ("alert", "cert", "event", "log", "node", "route", "secret")},
    "addresses": "address",
    "certificate": "certs",
    "certificates": "certs",
    "registries": "registry",
    "service": "ls",
    "services": "ls",
    "list": "ls",
    "remove": "rm",
}
"""Names that users guess, and the command that each stands for."""
_SERVICE_COMMANDS = ("ls", "ps", "status", "inspect", "logs", "scale", "restart", "rollback", "stop", "start", "rm")
"""Commands that may follow `orca service`, as in Docker."""

_WIDTH = 80
_INTRODUCTION = (
    "Usage: orca [OPTIONS] COMMAND",
    "A peer-to-peer orchestrator for containers and WebAssembly.",
    "With `x-orca: { failover: true }`, an app survives the loss of a server.",
)
_MORE = "`orca COMMAND --help` shows a command's options and examples."

FIRST_STEPS = (
    ("init USER@HOST...", "Turn servers into a cluster, over SSH."),
    ("deploy", "Deploy the Compose file in this directory."),
    ("ps PROJECT", "See what is running."),
    ("logs PROJECT", "Read its output."),
    ("down PROJECT", "Remove it, and keep its data."),
)

GROUPS = (
    ("Start", "Setup"),
    ("Change", "Service"),
    ("Data", "Data"),
    ("Nodes", "Cluster"),
    ("Look", "Monitoring"),
)

GLOBAL_OPTIONS = (
    ("--node ADDRESS", "HOST:PORT, https://HOST:PORT or unix:PATH ($ORCA_NODE)."),
    ("--context NAME", "Saved cluster to use; see `orca context` ($ORCA_CONTEXT)."),
    ("--token TOKEN", "API token or @FILE ($ORCA_TOKEN, $ORCA_TOKEN_FILE)."),
    ("--ca FILE", "Cluster CA certificate for HTTPS, in PEM ($ORCA_CA)."),
    ("--json", "Print results (stdout) and errors (stderr) as JSON."),
    ("-q, --quiet", "Print only results, without progress."),
    ("--version", "Print the version and exit."),
    ("-h, --help", "Show help and exit."),
)

EXIT_CODES = (
    "0 success, 1 failure, 2 invalid usage or input, 3 not found, 4 conflict,",
    "5 unavailable, 6 node failed to start, 7 access denied,",
    "10 plan found changes, 130 interrupted",
)


def standard_form(words: Sequence[str]) -> list[str]:
    """Return the command line `words` with the standard name of its command."""
    first, *rest = words
    if first in {"service", "services"} and rest and ALIASES.get(rest[0], rest[0]) in _SERVICE_COMMANDS:
        first, *rest = rest
    return [ALIASES.get(first, first), *rest]


def is_read_only(words: Sequence[str]) -> bool:
    """Return whether the command line `words` is read-only."""
    words = standard_form(words)
    return words[0] in READ_ONLY_COMMANDS or " ".join(words[:2]) in READ_ONLY_FORMS


def find_subcommand(name: str) -> Subcommand | None:
    """Return the table entry for a name or alias, or None."""
    name = ALIASES.get(name, name)
    return next((entry for entry in SUBCOMMANDS if entry.name == name), None)


def help_text() -> str:
    """Return the output of `orca --help`, which fits a screen of 80 by 24 with the prompt that follows it."""
    lines = [*_INTRODUCTION, "", *(f"  orca {words:<18} {text}" for words, text in FIRST_STEPS), ""]
    for group, title in GROUPS:
        lines.append(f"{title + ':':<11}")
        for name in (entry.name for entry in SUBCOMMANDS if entry.group == group):
            if len(f"{lines[-1]} {name}") > _WIDTH:
                lines.append(" " * 11)
            lines[-1] += f" {name}"
    lines += ["", "`orca help` describes every command and the global options.", _MORE]
    return "\n".join(lines) + "\n"


def command_list() -> str:
    """Return every command with its summary."""
    sections = (
        f"{title} Commands:\n"
        + "".join(f"  {entry.name:<11} {entry.summary}\n" for entry in SUBCOMMANDS if entry.group == group)
        for group, title in GROUPS
    )
    return "\n".join(sections)


def full_help_text() -> str:
    """Return the output of `orca help`. Every line fits in 80 columns."""
    lines = [*_INTRODUCTION, "", command_list(), "Global Options (before or after the command):"]
    lines += [f"  {option:<15} {text}" for option, text in GLOBAL_OPTIONS]
    lines += ["", "Exit Codes:", *(f"  {line}" for line in EXIT_CODES), "", _MORE]
    return "\n".join(lines) + "\n"
