"""The result of a command."""

import json
from dataclasses import dataclass


@dataclass(frozen=True)
class Finished:
    args: tuple[str, ...]
    code: int
    out: str
    err: str

    def json(self):
        return json.loads(self.out)

    def good(self):
        """Assert that the command succeeded."""
        assert self.code == 0, f"{self}"
        return self

    def __str__(self):
        return f"{' '.join(map(str, self.args))}: exit code {self.code}\n{self.out}\n{self.err}"
