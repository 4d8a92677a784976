"""Limits on one load, shared by all the files that it reads. No I/O.

Aliases, `include`, `extends`, variables and ranges multiply what a file says, so the size of a file bounds nothing.
Work is counted rather than timed, which gives the same verdict on every machine.
"""

from typing import Final

VALUES_MAX: Final = 200_000
CHARACTERS_MAX: Final = 8 * 2**20
READ_BYTES_MAX: Final = 512 * 2**20
STEPS_MAX: Final = 600_000
"""A step is the work of visiting one value, about two microseconds."""
FILE_STEPS: Final = 60
"""The cost of opening or including a file."""


class Budget:
    """What a load has used. `exceeded` describes the first limit that it passed, or is empty."""

    def __init__(self) -> None:
        self.values = self.characters = self.read_bytes = self.steps = 0
        self.exceeded = ""

    def spend(self, values: int = 0, characters: int = 0, steps: int = 0, read_bytes: int = 0) -> bool:
        """Count what is about to be built or done, and return whether the load may go on."""
        self.values += values
        self.characters += characters
        self.steps += steps
        self.read_bytes += read_bytes
        if self.exceeded:
            return False
        if self.values > VALUES_MAX:
            self.exceeded = f"the input is too large: it has more than {VALUES_MAX} values"
        elif self.characters > CHARACTERS_MAX:
            self.exceeded = f"the input is too large: it has more than {CHARACTERS_MAX} characters"
        elif self.read_bytes > READ_BYTES_MAX:
            self.exceeded = f"the input is too large: its files have more than {READ_BYTES_MAX >> 20} MiB"
        elif self.steps > STEPS_MAX:
            self.exceeded = f"the input is too complex: loading it takes more than {STEPS_MAX} steps"
        return not self.exceeded
