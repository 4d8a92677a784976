"""`orca generate`: turn a sentence into a validated service file and show its plan. Never deploys."""

import sys
from typing import TYPE_CHECKING

from orca.cli.parser_and_dispatch import Session, argument, subcommand

if TYPE_CHECKING:
    from orca.model.deploys.plans import PlanReply
    from orca.specs.service_file_generator import Generated


@subcommand(
    "generate",
    argument("words", nargs=-1, required=True, metavar="SENTENCE"),
    more=(
        "Any image works; well-known images "
        "get defaults for port, health check, memory and volumes. The sentence can set replicas, memory, cores, "
        "port, domain, volume, schedule, singleton, GPU, KEY=value and a name. Assumptions appear as comments. "
        "Unrecognized words, required secrets and the plan (if a node is reachable) go to standard error. Nothing "
        "is deployed."
    ),
    examples=["orca generate 'redis with 2 GB and a volume' > service.toml"],
)
async def generate_command(session: Session, words: tuple[str, ...]) -> None:
    """Print a service file for `orca deploy`."""
    from orca.specs.service_file_generator import generate

    made = generate(" ".join(words))
    plan, problem = await _plan(session, made)
    console = session.console
    if console.as_json:
        body = {"file": made.text, "specs": made.specs, "secrets": made.secrets, "left_out": made.left_out}
        console.data({**body, "plan": plan, "problem": problem})
        return
    console.out.write(made.text)
    console.out.flush()
    if made.left_out:
        console.problem(f"unrecognized words: {', '.join(made.left_out)}", "yellow")
    for secret in made.secrets:
        console.note(f"required secret: orca secrets set {secret.removeprefix('default/')}")
    if plan is None:
        console.note(f"no plan: {problem}", "dim")
    elif not console.is_quiet:
        from orca.cli.output.console import Console
        from orca.cli.services import plan_diff

        console.note("")
        plan_diff.plan(plan, Console(out=sys.stderr, environ=console.environ))


async def _plan(session: Session, made: Generated) -> tuple[PlanReply | None, str]:
    """Return the plan for the generated file, or the reason why there is none."""
    from orca.errors import OrcaError
    from orca.model.deploys.requests import DeployRequest

    try:
        async with session.client() as client:
            # Plan as if the secrets were set; the file documents that they are required.
            return await client.plan(DeployRequest(specs=made.specs, secrets=dict.fromkeys(made.secrets, b""))), ""
    except OrcaError as error:
        return None, error.message
