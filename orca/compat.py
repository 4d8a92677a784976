"""Keep released import paths working. `compat.toml` lists the modules that moved and the names that changed.

Every source package calls `install`. The finder comes last in `sys.meta_path` and reads the table only after a normal
import has failed, so programs that use the current paths pay nothing. `python -m OLD.PATH` works too, which a daemon
needs to start its child processes between an in-place upgrade and its restart.
"""

import sys

TYPE_CHECKING = False  # importing `typing` would slow down `orca --help`
if TYPE_CHECKING:
    from collections.abc import Callable
    from importlib.machinery import ModuleSpec
    from types import CodeType, ModuleType
    from typing import Any

_PACKAGES = ("orca.", "node.", "gossip.", "consensus.", "simulations.")
_table: "dict[str, Any]" = {}


def install() -> None:
    """Make the old module paths importable."""
    if _FINDER not in sys.meta_path:
        sys.meta_path.append(_FINDER)


def current_path(module: str) -> str:
    """Return the path that a released module has now."""
    moved: dict[str, dict[str, str]] = _load()["modules"]
    parent, _, name = module.rpartition(".")
    target = moved.get(parent, {}).get(name, name)
    return target if "." in target or not parent else f"{current_path(parent)}.{target}"


def renamed(module: str) -> "Callable[[str], Any]":
    """Return a module-level `__getattr__` that resolves the released names of `module`."""

    def resolve(name: str) -> "Any":
        current = None if name.startswith("__") else _load()["names"].get(module, {}).get(name)
        if current is None:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        from importlib import import_module

        home, _, attribute = current.rpartition(".")
        return getattr(import_module(home or module), attribute)

    return resolve


def alias_methods(module: str) -> None:
    """Give the classes of `module` their released method names as well."""
    for key, names in _load()["methods"].items():
        home, _, class_name = key.rpartition(".")
        if home == module:
            owner = getattr(sys.modules[module], class_name)
            for released, current in names.items():
                setattr(owner, released, getattr(owner, current))


def _load() -> "dict[str, Any]":
    if not _table:
        import tomllib
        from importlib.resources import files

        _table.update(tomllib.loads(files("orca").joinpath("compat.toml").read_text(encoding="utf-8")))
    return _table


class _MovedModules:
    """Finder and loader of modules that forward attribute access to their successor."""

    def find_spec(self, name: str, *_: object) -> "ModuleSpec | None":
        if not name.startswith(_PACKAGES) or (current := current_path(name)) == name:
            return None
        from importlib.machinery import ModuleSpec
        from importlib.util import find_spec

        successor = find_spec(current)
        if successor is None:
            return None
        # The search path of a package stays empty, so that no submodule is loaded twice under two names.
        return ModuleSpec(name, self, is_package=successor.submodule_search_locations is not None)  # type: ignore[arg-type]

    def create_module(self, _: "ModuleSpec") -> None:
        return None

    def exec_module(self, module: "ModuleType") -> None:
        from importlib import import_module

        successor = import_module(current_path(module.__name__))

        def forward(name: str) -> "Any":
            if name == "__all__" and not hasattr(successor, name):
                return [public for public in vars(successor) if not public.startswith("_")]
            if "__path__" in vars(module) and self.find_spec(f"{module.__name__}.{name}"):
                return import_module(f"{module.__name__}.{name}")
            return getattr(successor, name)

        vars(module).update(__getattr__=forward, __dir__=successor.__dir__, __doc__=successor.__doc__)

    def get_code(self, name: str) -> "CodeType":
        """Support `python -m`."""
        source = f"import runpy; runpy.run_module({current_path(name)!r}, run_name='__main__', alter_sys=True)"
        return compile(source, name, "exec")


_FINDER = _MovedModules()
