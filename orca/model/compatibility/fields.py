"""Declare the schema that added a field, and find the fields that a value sets."""

from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

import msgspec


class Since(NamedTuple):
    """The schema that added a field."""

    schema: int


class Field(NamedTuple):
    """A field of a struct. One that declares no schema is known to every supported release."""

    name: str
    default: Any
    since: Since


@cache
def fields_of(kind: type[msgspec.Struct]) -> tuple[Field, ...]:
    """Return the fields of `kind` in their order. It is cached, because msgspec evaluates the annotations each time."""
    fields = []
    for field in msgspec.structs.fields(kind):
        default = field.default_factory() if callable(field.default_factory) else field.default
        annotations = getattr(field.type, "__metadata__", ())
        since = next((annotation for annotation in annotations if isinstance(annotation, Since)), Since(1))
        fields.append(Field(field.name, default, since))
    return tuple(fields)


def used_fields(value: object) -> Iterator[Field]:
    """Yield every field within `value` that differs from its default."""
    if isinstance(value, msgspec.Struct):
        for field in fields_of(type(value)):
            content = getattr(value, field.name)
            if content != field.default:
                yield field
                yield from used_fields(content)
    elif isinstance(value, dict):
        yield from used_fields(tuple(value.values()))
    elif isinstance(value, tuple):
        for item in value:
            yield from used_fields(item)
