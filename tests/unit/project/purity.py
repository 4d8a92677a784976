"""Find the modules that declare themselves pure, for the `purity` import contract and the rules in `tidy.py`.

A module declares it with "No I/O" in the first paragraph of its docstring. A package declares it for all its modules.
"""

import re
from functools import cache

from importlinter.contracts.forbidden import ForbiddenContract

from tests.support.paths import ROOT

SOURCE_PACKAGES = ("orca", "gossip", "consensus", "node")
_FIRST_PARAGRAPH = re.compile(r'r?"""(.*?)(\n\n|""")', re.DOTALL)


def declares_purity(text):
    """Return whether the source `text` says that it does no I/O."""
    paragraph = _FIRST_PARAGRAPH.match(text)
    return paragraph is not None and "No I/O" in " ".join(paragraph[1].split())


@cache
def pure_modules():
    """Return the names of the pure modules and packages, without those that a pure package already covers."""
    declared = set()
    for package in SOURCE_PACKAGES:
        for file in (ROOT / package).rglob("*.py"):
            if declares_purity(file.read_text()):
                name = ".".join(file.relative_to(ROOT).with_suffix("").parts)
                declared.add(name.removesuffix(".__init__"))

    prefixes = tuple(f"{name}." for name in declared)
    return tuple(sorted(name for name in declared if not name.startswith(prefixes)))


class PureModulesContract(ForbiddenContract):
    """A `forbidden` contract whose source modules are the pure ones."""

    def __init__(self, name, session_options, contract_options):
        super().__init__(name, session_options, {**contract_options, "source_modules": list(pure_modules())})
