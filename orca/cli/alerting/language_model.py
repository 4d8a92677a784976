"""`orca model`: list and download the language model of this host's nodes, or of a cluster."""

import importlib.util
import os
import shlex
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option, yes_option

if TYPE_CHECKING:
    from orca.cli.output.console import Console

_CONFIG: Final = option(
    "--config", "config_file", metavar="FILE", help="The node's configuration, if it limits the model's memory."
)

model_command = CommandGroup(
    "model",
    default="ls",
    more=(
        "The model is optional. It writes summaries of alerts and interprets questions "
        "for `orca ask`. Nothing is downloaded automatically.\n\nFrom their next request on, nodes use the latest "
        "model downloaded by their user, or else by root. Set [ai] model in cluster.toml to use a specific GGUF file."
        # A CLI that installs a model on a server looks for this flag in the server's help.
        "\n\n`orca model get --local` installs the model on this host only."
    ),
)


@model_command.subcommand("ls", _CONFIG, examples=["orca model ls"])
def _ls(session: Session, config_file: str | None) -> None:
    """List this host's models and mark the active one."""
    _list(session.console, _memory_bytes_max(config_file))


@model_command.subcommand(
    "get",
    argument("source", required=False, metavar="[REPOSITORY[@REVISION]|FOLDER]"),
    argument("file", required=False),
    _CONFIG,
    option("--share/--local", "is_shared", default=None, help="For every node of the context, or for this host."),
    yes_option(),
    examples=["orca model get", "orca model get ./model.gguf --share"],
)
def _get_model(
    session: Session,
    source: str | None,
    file: str | None,
    config_file: str | None,
    is_shared: bool | None,
    is_confirmed: bool,
) -> None:
    """Download a model from Hugging Face and convert it for llama.cpp.

    The default is SmolLM3-3B (a 1.9 GB download) if the host has about 5 GiB of memory or more, SmolLM2-1.7B (1.1 GB)
    from about 3 GiB, otherwise SmolLM2-360M (390 MB). To use another model, give a Hugging Face REPOSITORY
    (OWNER/NAME) and optionally one of its GGUF files, or a local FOLDER (starting with "/" or ".") with the published
    model files, or a local GGUF file.

    Offers to install llama.cpp into the environment of Orca and, if the current context uses SSH, to --share. --yes
    accepts both.
    """
    from orca.errors import InvalidRequestError

    console, limit = session.console, _memory_bytes_max(config_file)
    names = [name for name in (source, file) if name is not None]
    try:
        if _offer_sharing(session, is_confirmed) if is_shared is None else is_shared:
            _share(session, names, is_confirmed)
            return
        _announce_download(console, names, limit)
        _offer_packages(console, names, is_confirmed, runs_here=True)
        _get(console, names, limit)
    except OSError as error:
        raise InvalidRequestError(
            f"cannot access {error.filename or 'the model'}: {error.strerror or error}"
        ) from error
    _list(console, limit)


def _memory_bytes_max(config_file: str | None) -> int:
    from orca.cli.arguments.node_options import read_config
    from orca.weights.memory import allowed_bytes, host_memory_bytes

    return allowed_bytes(read_config(config_file).ai.memory_bytes_max, host_memory_bytes())


def _agrees(console: Console, question: str) -> bool:
    from orca.cli.confirmation import agrees

    return not console.as_json and sys.stdin.isatty() and agrees(console, question)


def _local_path(names: list[str]) -> Path | None:
    """Return the file or folder that `names` give, if they do. Raises OrcaError if it is no model."""
    from orca.errors import NotFoundError
    from orca.weights.download import check_gguf

    if len(names) != 1 or not names[0].startswith(("/", ".")):
        return None
    path = Path(names[0])
    if path.is_file():
        check_gguf(path)
    elif not path.is_dir():
        raise NotFoundError(f"{path} is not a file or a directory")
    return path


def _offer_sharing(session: Session, is_confirmed: bool) -> bool:
    session = session.in_context()
    if not (session.context and (session.node or "").startswith("ssh://")):
        return False
    if is_confirmed or _agrees(session.console, f"Install the model on every node of {session.context}, not here?"):
        return True
    session.console.note(f"installing on this host only; use --share for the nodes of {session.context}")
    return False


def _share(session: Session, names: list[str], is_confirmed: bool) -> None:
    from orca.cli.servers.commands import install_model
    from orca.weights.download import import_folder
    from orca.weights.model_paths import models_dir

    path = _local_path(names)
    if path is not None and path.is_dir():
        _offer_packages(session.console, names, is_confirmed, runs_here=False)
        path = import_folder(path, models_dir(session.console.environ))
    install_model(session.in_context(), path or names, is_confirmed=is_confirmed)


def _announce_download(console: Console, names: list[str], memory_bytes_max: int) -> None:
    """State the size first. A host that has no room for a model also learns that before it compiles anything."""
    from orca.weights.download import default_source, describe_download, named_source

    if _local_path(names) is None:
        source = named_source(*names) if names else default_source(memory_bytes_max)
        console.note(f"the model is {describe_download(source)}")


def _offer_packages(console: Console, names: list[str], is_confirmed: bool, *, runs_here: bool) -> None:
    """Install what is missing, if the user agrees. Without llama.cpp, a model can still be downloaded."""
    from orca.bundle.parts import is_at_hand
    from orca.errors import NotAvailableError
    from orca.weights.model_paths import INSTALL
    from orca.weights.runtime_packages import install_requirements, missing_requirements, own_engine

    path = _local_path(names)
    tools = missing_requirements(("gguf", "huggingface_hub") if path is None else ("gguf",) if path.is_dir() else ())
    missing = [*tools, *missing_requirements(("llama_cpp",) if runs_here else ())]
    if missing != tools and not is_at_hand(own_engine()):
        console.note(f"llama.cpp is missing; installing it means {own_engine().work}")
    if missing and (is_confirmed or _agrees(console, f"Install {' '.join(missing)} into {sys.prefix}?")):
        console.note(f"installing {' '.join(missing)}")
        install_requirements(missing)
    elif tools:
        raise NotAvailableError(f"not installed: {' '.join(missing)}", hint=INSTALL)


def _get(console: Console, names: list[str], memory_bytes_max: int) -> None:
    from orca.weights.download import default_source, get_model, import_file, import_folder, named_source
    from orca.weights.model_paths import models_dir

    folder = models_dir(console.environ)
    test = partial(_test_model, console, memory_bytes_max)
    if (path := _local_path(names)) is not None:
        (import_folder if path.is_dir() else import_file)(path, folder, memory_bytes_max, test=test)
        return
    source = named_source(*names) if names else default_source(memory_bytes_max)
    get_model(source, folder, console.note, memory_bytes_max, test=test)


def _test_model(console: Console, memory_bytes_max: int, file: Path) -> None:
    """Run one short inference as a node would, if llama.cpp is installed. Raises NotAvailableError if it fails."""
    import subprocess

    import msgspec

    from orca.errors import NotAvailableError
    from orca.host.child_processes import last_line
    from orca.model.monitoring.doctor import ModelReport
    from orca.weights.runtime_packages import has_foreign_engine

    if importlib.util.find_spec("llama_cpp") is None:
        return
    console.note(f"testing {file.name}")
    command = (sys.executable, "-m", "node.alerts.local_model.check_process", str(file), str(memory_bytes_max))
    # Unlike -P, the variable also keeps the worker process from importing files of the current directory.
    environ = os.environ | {"PYTHONSAFEPATH": "1"}
    done = subprocess.run(command, env=environ, capture_output=True, check=False)  # noqa: S603 - no shell
    if done.returncode:
        raise NotAvailableError(f"cannot test {file}: {last_line(done.stderr) or f'exit code {done.returncode}'}")

    report = msgspec.json.decode(last_line(done.stdout), type=ModelReport)
    if report.is_fault:
        hint = "the file was kept; if it is damaged, delete it and get it again"
        if has_foreign_engine():
            uninstall = shlex.join((sys.executable, "-m", "pip", "uninstall", "llama-cpp-python"))
            hint += f"; otherwise run `{uninstall}`, and repeat this command to get Orca's own build of llama.cpp"
        raise NotAvailableError(f"{file} failed its test: {report.problem}", hint=hint)
    if report.problem:
        console.warning(f"the model is installed, but was not tested: {report.problem}")


def _list(console: Console, memory_bytes_max: int) -> None:
    """Print the model table, with the active model first."""
    from orca.cli.output.text_layout import Column, clean
    from orca.model.units import format_bytes
    from orca.weights.model_paths import INSTALL, find_model, list_models, models_dir

    used = find_model(console.environ, memory_bytes_max)
    files = list_models(models_dir(console.environ))
    if used is not None and used not in files:
        files = (used, *files)
    sizes = {file: file.stat().st_size for file in files}
    is_ready = importlib.util.find_spec("llama_cpp") is not None
    if console.as_json:
        console.data(
            {"models": [{"file": str(file), "bytes": size} for file, size in sizes.items()], "llama_cpp": is_ready}
        )
        return
    if files:
        rows = [[clean(str(file)), format_bytes(size), "yes" if file == used else ""] for file, size in sizes.items()]
        console.table((Column("FILE"), Column("SIZE", is_number=True), Column("ACTIVE")), rows)
    else:
        console.line("no model installed; download one with `orca model get`")
    if not is_ready:
        console.note(f"nodes cannot use a model until llama-cpp-python is installed: {INSTALL}", "yellow")
