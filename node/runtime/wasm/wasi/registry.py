"""Declare which Python classes and functions implement a WIT interface."""

import inspect
import itertools
from collections.abc import Callable
from typing import Any, ClassVar, Final

import msgspec

_type_numbers: Final = itertools.count(1)
_exported: Final[set[object]] = set()


class Ok(msgspec.Struct, frozen=True):
    """The `ok` case of a result. Returning the bare value means the same, unless it is None inside an option."""

    value: Any = None


class Err(msgspec.Struct, frozen=True):
    """The `err` case of a result."""

    value: Any = None


class WasiError(Exception):
    """Makes a host function return `Err(value)`. Any other exception traps the guest."""

    def __init__(self, value: Any = None) -> None:
        super().__init__(value)
        self.value = value


class Resource:
    """The object behind a guest's handle."""

    type_number: ClassVar[int]

    def close(self) -> None:
        """Release it, because the guest dropped the handle or ended. Not called if the guest passed it to the host."""


def exported[FunctionT: Callable[..., Any], Function: Callable[..., Any]](function: FunctionT) -> FunctionT:
    """Let guests call a method of a resource. A static method named `constructor` is the WIT constructor."""
    _exported.add(function)
    return function


class Interface:
    """The implementation of the interface `name`. `error_code` turns an OSError into the interface's error value."""

    def __init__(self, name: str, error_code: Callable[[OSError], Any] | None = None) -> None:
        self.name = name
        self.error_code = error_code
        self.resources: dict[str, int] = {}
        self.functions: dict[str, Callable[..., Any]] = {}

    def function[FunctionT: Callable[..., Any]](self, function: FunctionT) -> FunctionT:
        """Register a free function under its own name."""
        self.functions[function.__name__.replace("_", "-")] = function
        return function

    def resource[ResourceT: Resource](self, name: str) -> Callable[[type[ResourceT]], type[ResourceT]]:
        """Register a class and its `exported` methods as the resource `name`."""

        def register(kind: type[ResourceT]) -> type[ResourceT]:
            kind.type_number = self.resources[name] = next(_type_numbers)
            for attribute, function in inspect.getmembers(kind, inspect.isfunction):
                if function in _exported:
                    is_static = isinstance(inspect.getattr_static(kind, attribute), staticmethod)
                    member = f"[{'static' if is_static else 'method'}]{name}.{attribute.replace('_', '-')}"
                    self.functions[f"[constructor]{name}" if attribute == "constructor" else member] = function
            return kind

        return register
