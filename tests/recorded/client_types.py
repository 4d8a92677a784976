"""Print what a release's client decodes: `PYTHONPATH=RELEASE python -P tests/recorded/client_types.py`.

For each type of `orca.model`, that is its fields or values, and whether it rejects others.
"""

import enum
import importlib
import json
import pkgutil
import sys

import msgspec

import orca.model


def model_types():
    for module in pkgutil.walk_packages(orca.model.__path__, "orca.model."):
        for value in vars(importlib.import_module(module.name)).values():
            if (
                isinstance(value, type)
                and value.__module__ == module.name
                and issubclass(value, (enum.Enum, msgspec.Struct))
            ):
                yield value


def describe(kind):
    if issubclass(kind, enum.Enum):
        return {"strict": kind._missing_("unknown") is None, "names": [member.value for member in kind]}
    return {"strict": kind.__struct_config__.forbid_unknown_fields, "names": list(kind.__struct_fields__)}


if __name__ == "__main__":
    types = {kind.__name__: describe(kind) for kind in model_types() if not kind.__name__.startswith("_")}
    sys.stdout.write("{\n" + ",\n".join(f' "{name}": {json.dumps(types[name])}' for name in sorted(types)) + "\n}\n")
