"""Read a user's files within limits, and keep untrusted paths inside their directory. Blocks; call from a thread."""

import stat
from collections.abc import Generator, Iterable, Mapping
from contextlib import contextmanager
from pathlib import Path

from orca.errors import InvalidRequestError, InvalidSpecError, PayloadTooLargeError, Problem
from orca.specs.budget import Budget
from orca.specs.env_file import EnvTextError, decode_env, parse_env
from orca.specs.error_collector import Findings
from orca.specs.text_decoding import SPEC_BYTES_MAX


def check_inside(path: Path, root: Path) -> None:
    """Raise InvalidRequestError if `path` resolves outside `root`, for example through `..` or a symlink."""
    try:
        is_inside = _is_inside(path, root.resolve())
    except OSError, RuntimeError, ValueError:  # too long, a symlink loop or a NUL: the target is unknown
        is_inside = False
    if not is_inside:
        raise InvalidRequestError(f"{path} points outside the pushed files")


def _is_inside(path: Path, root: Path) -> bool:
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return path.resolve().is_relative_to(root)  # do not reveal which outside paths exist
    # A non-strict `resolve` stops following links beyond PATH_MAX, but the kernel does not.
    real = path.resolve(strict=True)
    return real.is_relative_to(root) and real.samefile(path)


def read_bounded(file: Path, limit: int, what: str) -> bytes:
    """Read a regular file. Raises OSError, or PayloadTooLargeError above `limit` bytes."""
    status = file.stat()
    if not stat.S_ISREG(status.st_mode):  # opening a pipe would block, and opening a device can have effects
        raise OSError(f"{file} is not a regular file")
    size = status.st_size
    with file.open("rb") as stream:
        content = b"" if size > limit else stream.read(size + 1)
        if len(content) > size:  # it has grown, or is in /proc
            content += stream.read(limit)
    if max(size, len(content)) > limit:
        raise PayloadTooLargeError(f"{file} is too large: the limit for {what} is {limit} bytes")
    return content


def read_env_files(
    files: Iterable[Path],
    environment: Mapping[str, str],
    budget: Budget | None = None,
    piped: Mapping[Path, bytes] | None = None,
) -> dict[str, str]:
    """Merge env files in order; references prefer `environment`. Raises InvalidSpecError or InvalidRequestError."""
    found: dict[str, str] = {}
    budget = budget or Budget()
    for file in files:
        with env_errors(file, budget):
            values = parse_env(read_env_text(file, (piped or {}).get(file)), environment, earlier=found, budget=budget)
        found |= {name: value for name, value in values.items() if value is not None}
    return found


@contextmanager
def env_errors(file: Path, budget: Budget) -> Generator[None]:
    """Turn an invalid line of an env file into InvalidSpecError."""
    try:
        yield
    except EnvTextError as error:
        if budget.exceeded:
            raise Findings(str(file), budget).over_budget(error.line) from error
        problem = Problem(message=str(error), file=str(file), line=error.line, allowed="NAME=value lines")
        raise InvalidSpecError(f"{problem}; nothing was deployed", problems=(problem,)) from error


def read_env_text(file: Path, content: bytes | None = None) -> str:
    """Return the text of an env file, given its `content` if known. Raises EnvTextError or InvalidRequestError."""
    try:
        if content is None:
            content = b"" if file == Path("/dev/null") else read_bounded(file, SPEC_BYTES_MAX, "an environment file")
    except OSError as error:
        raise InvalidRequestError(f"cannot read {file}: {error.strerror or error}") from error
    return decode_env(content, str(file))
