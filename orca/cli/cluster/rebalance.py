"""`orca rebalance`: move replicas to less loaded nodes."""

from orca.cli.parser_and_dispatch import Session, option, subcommand


@subcommand(
    "rebalance",
    option("--dry-run", "is_dry", is_flag=True, help="Show the moves without making them."),
    option(
        "--always",
        "is_always",
        is_flag=True,
        help="Also rebalance whenever a node joins or returns, at most every five minutes.",
    ),
    option("--never", "is_never", is_flag=True, help="End --always, and any rebalancing that this command began."),
    more=(
        "Replicas move a few at a time, start-first, and never during a rollout. Singletons, jobs and replicas with "
        "a local volume or host port do not move. Without --always, rebalancing stops once no move improves the "
        "spread. Even with --never, each service spreads out again when a node joins or returns, unless it sets "
        "`placement.rebalance = false`."
    ),
    examples=["orca rebalance --dry-run"],
)
async def rebalance_command(session: Session, is_dry: bool, is_always: bool, is_never: bool) -> int:
    """Rebalance replicas."""
    from orca.cli.output.text_layout import clean
    from orca.errors import InvalidRequestError
    from orca.model.ids import display_name
    from orca.model.nodes.rebalancing import RebalanceRequest, Rebalancing

    if is_dry + is_always + is_never > 1:
        raise InvalidRequestError("--dry-run, --always and --never are mutually exclusive")
    asked = Rebalancing.ALWAYS if is_always else Rebalancing.NEVER if is_never else Rebalancing.ONCE
    async with session.client() as client:
        reply = await client.rebalance(RebalanceRequest(rebalancing=None if is_dry else asked))
    console = session.console
    if console.as_json:
        console.data(reply)
        return 0
    for one in reply.moves if not is_never else ():
        name = f"{display_name(one.service)}.{one.slot + 1}"
        console.line(f"{clean(name)}: {clean(one.node_name)} → {clean(one.to_name)}")
    if not reply.moves:
        console.line("replicas are already balanced", "dim")
    elif not is_dry and not is_never:
        console.line("moving a few replicas at a time; `orca rebalance --dry-run` shows the remaining moves", "green")
    return 0
