"""`orca init` and `orca upgrade`: set up and upgrade servers over SSH."""

from typing import Final

import asyncclick as click

from orca.cli.arguments.drill_options import DRILL_OPTIONS, RESTIC_OPTION, check_drill_options
from orca.cli.arguments.time_option import HOURS, BackupSelector, DurationOrNumber
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand, yes_option

_DEFAULT_CONTEXT: Final = "production"
_DRILL_CONTEXT: Final = "drill"
_BACKUP_HOURS: Final = 24
SETUP_OPTIONS: Final = (
    option("--config", "config_file", metavar="FILE", help="cluster.toml with settings for these hosts."),
    option(
        "--advertise",
        multiple=True,
        metavar="CIDR|HOST=IP",
        help="Network or address at which other nodes reach a new host (repeatable; default: one that they reach).",
    ),
    option(
        "--public-address",
        "public_addresses",
        multiple=True,
        metavar="HOST=IP",
        help="Address to publish in managed DNS for a host, as behind NAT (repeatable; default: its own public ones).",
    ),
    yes_option(),
)


@subcommand(
    "init",
    argument("hosts", nargs=-1, required=True, metavar="USER@HOST..."),
    option("--witness", metavar="USER@HOST", help="A small host that only votes, so that two servers can fail over."),
    option("--backup-dir", metavar="DIR", help="Write backup files to this directory; a repository is more complete."),
    option("--backup-every", type=HOURS, help=f"Interval between backup files (default: {_BACKUP_HOURS}h)."),
    option("--restore", metavar="URL", help="Restore the state, images and volumes from this backup repository."),
    option(
        "--at",
        type=BackupSelector(),
        help="Restore this backup, or the last up to a time (default: the latest). A date without a zone is UTC.",
    ),
    option(
        "--recovery-key-file",
        metavar="FILE",
        help="File with the recovery key for --restore (default: $ORCA_RECOVERY_KEY, or prompt).",
    ),
    RESTIC_OPTION,
    *DRILL_OPTIONS,
    *SETUP_OPTIONS,
    more=(
        "Connects with ssh, as root or a user with sudo, and shows what it will install. It then installs this build "
        "of Orca, tests the ports between the hosts, starts the nodes and saves the cluster as the current context, "
        f"named by --context (default: {_DEFAULT_CONTEXT}). Running containers are not disturbed. Repeat the command "
        "after a failure, to change settings, or to get the context on another machine. "
        f"A drill is saved as the context {_DRILL_CONTEXT}, and does not become the current one."
    ),
    examples=[
        "orca init root@203.0.113.5 root@203.0.113.6 root@203.0.113.7",
        "orca init root@203.0.113.5 root@203.0.113.6 --witness root@198.51.100.9",
    ],
)
def init_command(  # noqa: PLR0913, PLR0917 - one for each option
    session: Session,
    hosts: tuple[str, ...],
    witness: str | None,
    backup_dir: str | None,
    backup_every: float | None,
    config_file: str | None,
    advertise: tuple[str, ...],
    public_addresses: tuple[str, ...],
    is_confirmed: bool,
    is_drill: bool,
    takes_over: bool,
    restic_options: tuple[str, ...],
    **source: str | None,
) -> None:
    """Create a cluster."""
    from orca.cli.servers.cluster_restore import ClusterRestore
    from orca.cli.servers.commands import HostOptions, init_cluster, read_settings
    from orca.cli.servers.node_settings import merged
    from orca.client.ssh import parse_destination
    from orca.errors import InvalidRequestError

    check_drill_options(is_restore=source["restore"] is not None, is_drill=is_drill, takes_over=takes_over)
    if witness is not None and parse_destination(witness) in map(parse_destination, hosts):
        raise InvalidRequestError(f"the witness {witness} is also one of the servers", hint="name it only once")
    changes = read_settings(config_file)
    if backup_dir is not None:
        if not backup_dir.startswith("/"):
            raise InvalidRequestError(f"invalid --backup-dir {backup_dir!r}: expected an absolute path on the hosts")
        changes = merged({"backup": {"every_hours": _BACKUP_HOURS}}, changes, {"backup": {"directory": backup_dir}})
    if backup_every is not None:
        changes = merged(changes, {"backup": {"every_hours": backup_every}})
    name = session.context or session.console.environ.get("ORCA_CONTEXT") or _DEFAULT_CONTEXT
    if is_drill:
        name = session.context or _DRILL_CONTEXT
    restore = None
    if source["restore"] is not None:
        restore = ClusterRestore.read(
            session.console,
            source["restore"],
            source["at"] or "",
            source["recovery_key_file"],
            restic_options=restic_options,
            is_drill=is_drill,
            takes_over=takes_over,
        )
    elif restic_options or any(source.values()):
        raise InvalidRequestError("--at, --option and --recovery-key-file require --restore")
    options = HostOptions(advertise, public_addresses, {} if witness is None else {witness: True})
    init_cluster(
        session.console,
        (*hosts, *options.is_witness),
        name,
        changes,
        options,
        is_confirmed=is_confirmed,
        restore=restore,
    )
    if "backup" in changes and not is_drill:
        session.console.note("backups need a recovery key; if you have none yet, run `orca backup key --new`")
    if restore is None:
        session.console.note("to back up all volumes and built images, set a repository: `orca backup repository URL`")


@subcommand(
    "upgrade",
    argument("hosts", nargs=-1, metavar="[USER@HOST...]"),
    option(
        "--timeout",
        "timeout_s",
        type=DurationOrNumber(click.IntRange(10, 3600)),
        default=120,
        help="Time for each node to become healthy (default: 2m).",
    ),
    yes_option(),
    more=(
        "Installs this build of Orca and the system packages that it needs on every host of the current context, or "
        "on the named hosts, and restarts one node at a time while the cluster is healthy. Containers keep running and "
        "the ingress ports stay open. A node that fails to start returns to its previous release, and the upgrade "
        "stops. Repeat the command to continue. Run `orca backup now` first."
    ),
    examples=["orca upgrade --timeout 5m"],
)
def upgrade_command(session: Session, hosts: tuple[str, ...], timeout_s: int, is_confirmed: bool) -> None:
    """Upgrade a cluster."""
    from orca.cli.servers.commands import upgrade_nodes

    upgrade_nodes(session, hosts, timeout_s, is_confirmed=is_confirmed)
