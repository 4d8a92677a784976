"""Link a component's imports to Orca's WASI host and the engine's."""

import ctypes
import itertools
from collections.abc import Callable
from typing import Any, Final

import wasmtime
from wasmtime import _ffi as ffi
from wasmtime import component

from node.runtime.wasm.component_values import Lower, RawValue, lift_all, make_lower
from node.runtime.wasm.wasi import config, filesystem, http_types, outgoing_http, sockets, streams
from node.runtime.wasm.wasi.host import TrapError, running
from node.runtime.wasm.wasi.registry import Err, Interface, WasiError

INTERFACES: Final = {
    one.name: one
    for module in (streams, filesystem, sockets, http_types, outgoing_http, config)
    for one in module.INTERFACES
}
ENGINE_INTERFACES: Final = frozenset(
    (
        "wasi:clocks/wall-clock",
        *(f"wasi:random/{name}" for name in ("random", "insecure", "insecure-seed")),
        *(f"wasi:cli/{name}" for name in ("environment", "exit")),
        *(f"wasi:cli/terminal-{name}" for name in ("input", "output", "stdin", "stdout", "stderr")),
    )
)
_FOREIGN_TYPE_NUMBER_MIN: Final = 1000

_P = ctypes.c_void_p
_Callback = ctypes.CFUNCTYPE(ctypes.c_size_t, _P, _P, _P, _P, ctypes.c_size_t, _P, ctypes.c_size_t)
_Destructor = ctypes.CFUNCTYPE(ctypes.c_size_t, _P, _P, ctypes.c_uint32)
_NO_FINALIZER: Final = ctypes.cast(0, ctypes.CFUNCTYPE(None, _P))


class _Function:
    """One imported function of one component."""

    def __init__(self, name: str, implementation: Callable[..., Any], interface: Interface) -> None:
        self._name = name
        self._implementation = implementation
        self._error_code = interface.error_code
        self._lower: Lower | None = None
        self.callback = _Callback(self._call)

    def _call(self, _env: int, context: int, kind: int, arguments: int, count: int, result: int, results: int) -> int:
        try:
            host = running.host
            try:
                value = self._implementation(*lift_all(host, context, arguments, count))
            except WasiError as error:
                value = Err(error.value)
            except OSError as error:
                if self._error_code is None:
                    raise
                value = Err(self._error_code(error))
            if results:
                if self._lower is None:  # on first use: most imports are never called
                    pointer = ctypes.cast(kind, ctypes.POINTER(ffi.wasmtime_component_func_type_t))
                    self._lower = make_lower(component.FuncType._from_ptr(pointer, owner=self).result)  # noqa: SLF001
                RawValue.from_address(result).raw = self._lower(host, context, value)
        except Exception as error:  # noqa: BLE001 - nothing may be raised into native code
            return _trap(self._name, error)
        return 0


def _drop(_env: int, _context: int, number: int) -> int:
    try:
        running.host.table.pop(number).close()
    except Exception as error:  # noqa: BLE001 - nothing may be raised into native code
        return _trap("resource.drop", error)
    return 0


_DROP: Final = _Destructor(_drop)


def _trap(name: str, error: Exception) -> int:
    reason = str(error) if isinstance(error, TrapError) else repr(error)
    message = f"wasm trap: {name}: {reason[:300]}".replace("\0", "").encode(errors="replace")
    return ctypes.cast(ffi.wasmtime_error_new(message), _P).value or 0


def _unavailable(*_arguments: Any) -> None:
    raise TrapError("this function is not supported")


class ComponentLinker:
    """The linker for one component. `unsupported` names the imports that trap when they are called."""

    def __init__(self, engine: wasmtime.Engine, compiled: component.Component) -> None:
        self.unsupported: list[str] = []
        self._engine = engine
        self._functions: list[_Function] = []  # keeps the callbacks alive
        self._resources: list[component.ResourceType] = []
        self._foreign_numbers = itertools.count(_FOREIGN_TYPE_NUMBER_MIN)
        self.linker = component.Linker(engine)
        self.linker.add_wasip2()
        self.linker.allow_shadowing = True
        with self.linker.root() as root:
            for name, imported in compiled.type.imports(engine).items():
                kind = imported.ty
                if isinstance(kind, component.ComponentInstanceType):
                    self._link(root, name, {key: one.ty for key, one in kind.exports(engine).items()})
                elif not isinstance(kind, component.ValType):
                    self.unsupported.append(name)

    def _link(self, root: component.LinkerInstance, name: str, exports: dict[str, Any]) -> None:
        # An interface repeats the resources that it uses, possibly renamed. Only the first occurrence is defined.
        resources = []
        for key, kind in exports.items():
            if isinstance(kind, component.ResourceType) and kind not in self._resources:
                self._resources.append(kind)
                resources.append(key)
        base, _, version = name.partition("@")
        if base in ENGINE_INTERFACES and version.startswith("0.2."):
            return
        known = INTERFACES.get(base) if version.startswith("0.2.") else None
        interface = known or Interface(base)
        functions = [key for key, kind in exports.items() if isinstance(kind, component.FuncType)]
        missing = [key for key in (*resources, *functions) if key not in interface.resources | interface.functions]
        if missing:
            self.unsupported.append(name if known is None else f"{name} ({', '.join(missing)})")
        with root.add_instance(name) as instance:
            for key in resources:
                kind = component.ResourceType.host(interface.resources.get(key) or next(self._foreign_numbers))
                destructor = ctypes.cast(_DROP, ffi.wasmtime_component_resource_destructor_t)
                _define(ffi.wasmtime_component_linker_instance_add_resource, instance, key, kind.ptr(), destructor)
            for key in functions:
                function = _Function(f"{base} {key}", interface.functions.get(key, _unavailable), interface)
                self._functions.append(function)
                callback = ctypes.cast(function.callback, ffi.wasmtime_component_func_callback_t)
                _define(ffi.wasmtime_component_linker_instance_add_func, instance, key, callback)


def _define(add: Any, instance: component.LinkerInstance, name: str, *definition: Any) -> None:
    encoded = name.encode()
    problem = add(instance.ptr(), ctypes.create_string_buffer(encoded), len(encoded), *definition, None, _NO_FINALIZER)
    if problem:
        raise wasmtime.WasmtimeError._from_ptr(problem)  # noqa: SLF001
