"""`orca model`: list and download the language model of this host's nodes, or of a cluster."""

import importlib.util
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console

_ACTIONS: Final = ("ls", "get [REPOSITORY[@REVISION] [FILE] | FOLDER]")
_MORE: Final = (
    "The model is optional. It finds the log line that explains an unfamiliar failure, and interprets questions "
    "for `orca ask`. Nothing is downloaded automatically.\n\n`get` downloads a model from Hugging Face and converts it "
    "for llama.cpp: SmolLM3-3B (a 6.2 GB download) if the host has about 5 GiB of memory or more, SmolLM2-1.7B "
    "(3.4 GB) from about 3 GiB, otherwise SmolLM2-360M (720 MB). "
    "To use another model, give a Hugging Face REPOSITORY (OWNER/NAME) and optionally one of its GGUF files, or a "
    'local FOLDER (starting with "/" or ".") with the published model files, or a local GGUF file.\n\n'
    "`get` offers to install llama.cpp into the environment of Orca and, if the current context uses SSH, to --share. "
    "--yes accepts both.\n\nFrom their next request on, nodes "
    "use the latest model downloaded by their user, or else by root. Set [ai] model in cluster.toml to use a "
    "specific GGUF file."
)


@subcommand(
    "model",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    option(
        "--config", "config_file", metavar="FILE", help="The node's configuration, if it limits the model's memory."
    ),
    option("--share/--local", "is_shared", default=None, help="get: for every node of the context, or for this host."),
    option("--yes", "-y", "is_confirmed", is_flag=True, help="get: do not ask for confirmation."),
    more=_MORE,
)
def model_command(
    session: Session,
    words: tuple[str, ...],
    config_file: str | None,
    is_shared: bool | None = None,
    is_confirmed: bool = False,
) -> int:
    """Dispatch an `orca model` subcommand."""
    from orca.cli.node_options import read_config
    from orca.errors import InvalidRequestError
    from orca.weights.memory import allowed_bytes, host_memory_bytes

    console = session.console
    limit = allowed_bytes(read_config(config_file).ai.memory_bytes_max, host_memory_bytes())
    action, *names = words or ("ls",)
    match action:
        case "ls" if not names:
            pass
        case "get" if len(names) <= 2:
            try:
                if _offer_sharing(session, is_confirmed) if is_shared is None else is_shared:
                    _share(session, names, is_confirmed)
                    return 0
                _offer_packages(console, names, is_confirmed, runs_here=True)
                _get(console, names, limit)
            except OSError as error:
                raise InvalidRequestError(
                    f"cannot access {error.filename or 'the model'}: {error.strerror or error}"
                ) from error
        case _:
            text = " ".join(words)
            raise InvalidRequestError(
                f"invalid arguments {text!r} for orca model; expected one of: {', '.join(_ACTIONS)}"
            )
    _list(console, limit)
    return 0


def _agrees(console: "Console", question: str) -> bool:
    if console.as_json or not sys.stdin.isatty():
        return False
    console.err.write(f"{question} [y/N] ")
    console.err.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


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
    from orca.cli.servers.model_sharing import share_model
    from orca.weights.download import import_folder
    from orca.weights.model_paths import models_dir

    path = _local_path(names)
    if path is not None and path.is_dir():
        _offer_packages(session.console, names, is_confirmed, runs_here=False)
        path = import_folder(path, models_dir(session.console.environ))
    share_model(session.in_context(), path or names, is_confirmed=is_confirmed)


def _offer_packages(console: "Console", names: list[str], is_confirmed: bool, *, runs_here: bool) -> None:
    """Install what is missing, if the user agrees. Without llama.cpp, a model can still be downloaded."""
    from orca.errors import NotAvailableError
    from orca.weights.model_paths import INSTALL
    from orca.weights.runtime_packages import install_requirements, missing_requirements

    path = _local_path(names)
    tools = missing_requirements(("gguf", "huggingface_hub") if path is None else ("gguf",) if path.is_dir() else ())
    missing = [*tools, *missing_requirements(("llama_cpp",) if runs_here else ())]
    if missing and (is_confirmed or _agrees(console, f"Install {' '.join(missing)} into {sys.prefix}?")):
        console.note(f"installing {' '.join(missing)}; this can take several minutes")
        install_requirements(missing)
    elif tools:
        raise NotAvailableError(f"not installed: {' '.join(missing)}", hint=INSTALL)


def _get(console: "Console", names: list[str], memory_bytes_max: int) -> None:
    from orca.weights.download import default_source, get_model, import_file, import_folder, named_source
    from orca.weights.model_paths import models_dir

    folder = models_dir(console.environ)
    if (path := _local_path(names)) is not None:
        (import_folder if path.is_dir() else import_file)(path, folder, memory_bytes_max)
        return
    source = named_source(*names) if names else default_source(memory_bytes_max)
    if console.as_json or console.is_quiet or not console.err.isatty():
        from huggingface_hub.utils import disable_progress_bars

        disable_progress_bars()
    console.note(f"downloading {source.repository}")
    get_model(source, folder, memory_bytes_max)


def _list(console: "Console", memory_bytes_max: int) -> None:
    """Print the model table, with the active model first."""
    from orca.cli.text_layout import Column, clean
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
