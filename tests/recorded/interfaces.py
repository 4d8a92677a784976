"""Print a release's interface: `PYTHONPATH=CHECKOUT python -P tests/recorded/interfaces.py api|exports`."""

import annotationlib
import enum
import importlib
import inspect
import json
import re
import sys
from importlib.resources import files

from node.api.openapi import make_document
from tests.support.node.api.endpoints import ROUTES


def api():
    document = make_document(ROUTES)
    operations = {
        f"{method.upper()} {path}": {
            "id": operation["operationId"],
            "parameters": [parameter["name"] for parameter in operation.get("parameters", ())],
            "statuses": sorted(operation["responses"]),
        }
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
    }
    schemas = document["components"]["schemas"].items()
    return {
        "operations": operations,
        "schemas": {name: sorted(schema.get("properties") or schema.get("enum") or ()) for name, schema in schemas},
    }


def documented_exports():
    """Return the names of each module in the manual's list of the public Python interface."""
    page = files("orca").joinpath("docs", "api.md").read_text()
    section = page.partition("\n## Python\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| `([\w.]+)` \| (.+) \|$", section, re.MULTILINE)
    return {module: re.findall(r"`(\w+)`", names) for module, names in rows}


def exports():
    """Return the documented names with their arguments."""
    listed = documented_exports()
    return {module: dict(signatures(importlib.import_module(module), names)) for module, names in listed.items()}


def signatures(module, names):
    for name in (name for name in names if not name.startswith("_")):
        value = getattr(module, name)
        yield name, arguments(value)
        for member, method in inspect.getmembers(value) if inspect.isclass(value) else ():
            if not member.startswith("_") and (inspect.isfunction(method) or isinstance(method, (property, enum.Enum))):
                yield f"{name}.{member}", arguments(method)


def arguments(value):
    if isinstance(value, enum.EnumType) or not (inspect.isclass(value) or inspect.isfunction(value)):
        return []
    try:
        signature = inspect.signature(value, annotation_format=annotationlib.Format.STRING)
        return [name for name in signature.parameters if name not in {"self", "args", "kwargs"}]
    except ValueError:  # a subclass of a built-in type
        return []


def section(entries):
    return ",\n".join(f'  "{name}": {json.dumps(entries[name])}' for name in sorted(entries))


def render(kind):
    recorded = {"api": api, "exports": exports}[kind]()
    sections = (f' "{name}": {{\n{section(recorded[name])}\n }}' for name in sorted(recorded))
    return "{\n" + ",\n".join(sections) + "\n}\n"


if __name__ == "__main__":
    sys.stdout.write(render(sys.argv[1]))
