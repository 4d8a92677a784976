"""Learn from a builder's output which images a build used. No I/O."""

import re
from typing import Final

from orca.model.images.references import parse_reference

_CLASSIC_RESULT: Final = re.compile(r" ---> ([0-9a-f]{12})")
_CLASSIC_STAGE: Final = re.compile(r"Step \d+/\d+ : FROM ", re.IGNORECASE)
_BUILDKIT_IMAGE: Final = re.compile(
    r"#\d+ (?:\[[^\]]*\] )?(load metadata for|FROM|resolve) ([\w.:/-]+)(?:@(sha256:[0-9a-f]{64}))?(?: |$)"
)


class BuildInputs:
    """The images seen so far.

    `bases` has BuildKit's base images by name, each with its registry digest if it has one.
    """

    def __init__(self) -> None:
        self.bases: dict[str, str] = {}
        self._stages: list[str] = []

    @property
    def earlier_stages(self) -> list[str]:
        """The IDs of the images that the classic builder left for the stages before the last."""
        return list(filter(None, self._stages[:-1]))

    def read(self, line: str) -> None:
        """Take in one line of output."""
        if image := _BUILDKIT_IMAGE.match(line):
            step, name, digest = image.groups("")
            is_untagged = ":" not in name.rpartition("/")[2]
            name = parse_reference(f"{name}@{digest}" if is_untagged and digest else name).name
            if step != "resolve" or name in self.bases:  # the Dockerfile's frontend is resolved too
                self.bases[name] = digest or self.bases.get(name, "")
        elif _CLASSIC_STAGE.match(line):
            self._stages.append("")
        elif self._stages and (result := _CLASSIC_RESULT.fullmatch(line)):
            self._stages[-1] = result[1]
