"""Read the env file of `orca secrets import`. Blocks; call from a thread."""

from collections.abc import Iterator
from pathlib import Path

from orca.errors import InvalidRequestError
from orca.specs.budget import Budget
from orca.specs.env_file import Assignment, EnvTextError, assignments
from orca.specs.interpolation import InterpolationError, Interpolator
from orca.specs.local_files import read_env_text


def read_secrets(path: str) -> tuple[dict[str, bytes], list[str]]:
    """Return the values, and a warning for each that may not be what its author meant. Warnings quote no value.

    The syntax is Compose's, except that a reference to an unset variable is kept. Raises InvalidRequestError.
    """
    values: dict[str, str] = {}
    warnings: list[str] = []
    budget = Budget()
    interpolator = Interpolator(values, budget, keeps_unset=True)
    try:
        content = read_env_text(Path(path))
        for one in assignments(content, budget):
            where = f"{path}:{one.line}: {one.name}"
            if one.written is None:
                warnings.append(f"{where} has no value and is skipped")
                continue
            if one.name in values:
                warnings.append(f"{where} is defined again; the last value is stored")
            values[one.name] = one.value(interpolator)
            warnings += [f"{where}: {text}" for text in _changes(one, values[one.name], interpolator)]
            interpolator.unset.clear()
    except EnvTextError as error:
        if budget.exceeded:
            raise InvalidRequestError(f"{path}:{error.line}: {budget.exceeded}") from error
        message = "invalid variable reference" if isinstance(error.__cause__, InterpolationError) else str(error)
        hint = "put a value in single quotes to store it as written"
        raise InvalidRequestError(f"{path}:{error.line}: {message}", hint=hint) from error
    if not values:
        raise InvalidRequestError(f"{path} defines no variables; expected NAME=value lines")
    return {name: value.encode() for name, value in values.items()}, warnings


def _changes(one: Assignment, value: str, interpolator: Interpolator) -> Iterator[str]:
    if interpolator.unset:
        yield "a `$` and the name after it are stored as written; Compose would drop them as an unset variable"
    if value != one.template:
        yield "variables and `$$` were expanded; use single quotes to store the value as written"
    if one.template != one.written and not one.is_literal:
        yield "a comment was removed or a backslash escape replaced; use single quotes to store the value as written"
