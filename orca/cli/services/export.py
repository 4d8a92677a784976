"""The `orca export` command."""

from orca.cli.arguments.name_completion import complete_service
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand


@subcommand(
    "export",
    argument("names", nargs=-1, metavar="[SERVICE]...", shell_complete=complete_service),
    option("--project", metavar="PROJECT", help="Export only services of this project."),
    option("--output", "-o", metavar="DIRECTORY", help="Create a directory with service.toml, modules and files."),
    more=(
        "Without names, exports all services. Deploying the result changes nothing, unless an image tag has moved. "
        "Passwords in variables and commands are included, but masked for a viewer. "
        "Secrets are exported by name, never by value. Wasm modules, files and config bundles are referenced by "
        "digest; use --output to save their content too, for another cluster or for after `orca rm`. --json prints "
        "the specs as a body for POST /v1/deploys."
    ),
    examples=["orca export shop/web > web.toml"],
)
async def export_command(session: Session, names: tuple[str, ...], project: str | None, output: str | None) -> None:
    """Print running specs as a service file."""
    from pathlib import Path

    from orca.commands.export import export_directory, running_specs
    from orca.model.ids import display_name
    from orca.model.spec.service import blobs_of
    from orca.specs.service_file_export import export_specs, inexact_fields

    console = session.console
    async with session.client() as client:
        specs = await running_specs(client, names, project)
        if output is not None:
            await export_directory(client, specs, Path(output))
    if console.as_json:
        console.data({"specs": specs})
        return
    for spec in specs:
        if fields := inexact_fields(spec):
            problem = f"a service file cannot express its {', '.join(fields)} exactly; use --json"
            console.problem(f"warning: {display_name(spec.id)}: {problem}", "yellow")
    if output is not None:
        console.note(f"exported to {output}; deploy it with: orca deploy {output}")
        return
    console.out.write(export_specs(specs))
    if any(map(blobs_of, specs)):
        console.note("modules and files are referenced by digest; use --output DIRECTORY to save them too", "dim")
