"""Convert between Python values and the component values of Wasmtime's C API.

The binding's own conversion is not thread-safe, inspects types on every call and copies bytes one by one.

| WIT | Python |
|---|---|
| `list<u8>`, other lists, tuple, record | bytes, list, tuple, dict; any empty list arrives as `b""` |
| enum, flags | str, frozenset of str |
| variant | `(case, payload)`; a case without payload may be returned as a str |
| option, result | None or the value; `Ok` or `Err` |
| own, borrow | the `Resource` |
"""

import ctypes
import struct
from collections.abc import Callable
from typing import Any, Final

import wasmtime
from wasmtime import _ffi as ffi
from wasmtime.component import _types as types

from node.runtime.wasm.wasi.host import Host, TrapError
from node.runtime.wasm.wasi.registry import Err, Ok, Resource

VALUE_BYTES: Final = 32
"""A `wasmtime_component_val_t`: one byte for the kind, and a union at offset 8."""
assert ctypes.sizeof(ffi.wasmtime_component_val_t) == VALUE_BYTES, "the layout below is that of a 64-bit host"
_NAME_BYTES: Final = 16
_BOOL, _S8, _U8, _S16, _U16, _S32, _U32, _S64, _U64, _F32, _F64, _CHAR = range(12)
_STRING, _LIST, _RECORD, _TUPLE, _VARIANT, _ENUM, _OPTION, _RESULT, _FLAGS, _RESOURCE = range(12, 22)
_NUMBERS: Final = [struct.Struct(f"=B7x{code}{24 - struct.calcsize(code)}x") for code in "?bBhHiIqQfdI"]
_NUMBER_KINDS: Final = {
    types.Bool: _BOOL, types.S8: _S8, types.U8: _U8, types.S16: _S16, types.U16: _U16, types.S32: _S32,
    types.U32: _U32, types.S64: _S64, types.U64: _U64, types.F32: _F32, types.F64: _F64,
}  # fmt: skip
_WORDS: Final = struct.Struct("=B7xQQQ")
_NAME: Final = struct.Struct("=QQ")
_BYTE_VALUE: Final = _WORDS.pack(_U8, 0, 0, 0)

RawValue = ctypes.c_char * VALUE_BYTES
_Vector = ctypes.c_uint64 * 2
_P = ctypes.c_void_p
_library: Final = ctypes.PyDLL(ffi.dll._name)  # noqa: SLF001 - keeps the GIL, whose release costs more than these calls


def _bind(name: str, result: Any, *parameters: Any) -> Any:
    function = getattr(_library, name)
    function.restype, function.argtypes = result, parameters
    return function


_new_bytes: Final = _bind("wasm_byte_vec_new", None, _P, ctypes.c_size_t, ctypes.c_char_p)
_new_values: Final = _bind("wasmtime_component_vallist_new", None, _P, ctypes.c_size_t, ctypes.c_char_p)
_new_fields: Final = _bind("wasmtime_component_valrecord_new", None, _P, ctypes.c_size_t, ctypes.c_char_p)
_new_flags: Final = _bind("wasmtime_component_valflags_new", None, _P, ctypes.c_size_t, ctypes.c_char_p)
_new_box: Final = _bind("wasmtime_component_val_new", _P, _P)
_new_handle: Final = _bind("wasmtime_component_resource_host_new", _P, ctypes.c_bool, ctypes.c_uint32, ctypes.c_uint32)
_delete_handle: Final = _bind("wasmtime_component_resource_host_delete", None, _P)
_handle_number: Final = _bind("wasmtime_component_resource_host_rep", ctypes.c_uint32, _P)
_is_owned: Final = _bind("wasmtime_component_resource_host_owned", ctypes.c_bool, _P)
_to_any: Final = _bind("wasmtime_component_resource_host_to_any", _P, _P, _P, _P)
_to_host: Final = _bind("wasmtime_component_resource_any_to_host", _P, _P, _P, _P)
_read: Final = ctypes.string_at

Lower = Callable[[Host, int, Any], bytes]
"""Encodes a value for a store's context. Whatever the result points to belongs to its receiver."""


def lift_all(host: Host, context: int, address: int, count: int) -> list[Any]:
    """Decode `count` values without freeing them. Owned resources leave the host's table."""
    if not count:
        return []
    image = _read(address, count * VALUE_BYTES)
    return [_lift(host, context, image, at) for at in range(0, len(image), VALUE_BYTES)]


def _lift(host: Host, context: int, image: bytes, at: int) -> Any:
    kind, first, second, third = _WORDS.unpack_from(image, at)
    if kind == _RESOURCE:
        return _lift_resource(host, context, first)
    if kind <= _CHAR:
        return _NUMBERS[kind].unpack_from(image, at)[1]
    if kind == _LIST:
        if not first or _read(second, 1)[0] == _U8:
            return _read(second, first * VALUE_BYTES)[8::VALUE_BYTES] if first else b""
        return lift_all(host, context, second, first)
    if kind in (_STRING, _ENUM):
        return _text(first, second)
    return _lift_compound(host, context, kind, first, second, third)


def _lift_compound(host: Host, context: int, kind: int, first: int, second: int, third: int) -> Any:
    if kind == _TUPLE:
        return tuple(lift_all(host, context, second, first))
    if kind == _OPTION:
        return _lift_box(host, context, first)
    if kind == _RESULT:
        return (Ok if first & 0xFF else Err)(_lift_box(host, context, second))
    if kind == _VARIANT:
        return _text(first, second), _lift_box(host, context, third)
    if kind == _FLAGS:
        return frozenset(_text(*name) for name in _NAME.iter_unpack(_read(second, first * _NAME_BYTES)))
    if kind == _RECORD:
        fields = _read(second, first * (_NAME_BYTES + VALUE_BYTES))
        starts = range(0, len(fields), _NAME_BYTES + VALUE_BYTES)
        return {
            _text(*_NAME.unpack_from(fields, one)): _lift(host, context, fields, one + _NAME_BYTES) for one in starts
        }
    raise TrapError("an argument has a type that WASI 0.2 does not use")


def _text(size: int, address: int) -> str:
    return _read(address, size).decode() if size else ""


def _lift_box(host: Host, context: int, address: int) -> Any:
    return _lift(host, context, _read(address, VALUE_BYTES), 0) if address else None


def _lift_resource(host: Host, context: int, address: int) -> Resource:
    handle = _P()
    _check(_to_host(context, address, ctypes.byref(handle)))
    number, is_owned = _handle_number(handle), _is_owned(handle)
    _delete_handle(handle)
    return host.table.pop(number) if is_owned else host.table[number]


def _check(problem: int | None) -> None:
    if problem:
        raise wasmtime.WasmtimeError._from_ptr(ctypes.cast(problem, ctypes.POINTER(ffi.wasmtime_error_t)))  # noqa: SLF001


def lower_resource(host: Host, context: int, resource: Resource) -> bytes:
    """Give the guest a handle to `resource`."""
    handle, result = _new_handle(True, host.add(resource), resource.type_number), _P()
    problem = _to_any(context, handle, ctypes.byref(result))
    _delete_handle(handle)
    _check(problem)
    return _WORDS.pack(_RESOURCE, result.value, 0, 0)


def make_lower(kind: Any) -> Lower:
    """Compile the encoder for one of the binding's value types."""
    if (number := _NUMBER_KINDS.get(type(kind))) is not None:
        pack = _NUMBERS[number].pack
        return lambda _host, _context, value: pack(number, value)
    if isinstance(kind, types.OwnType):
        return lower_resource
    if isinstance(kind, types.String | types.EnumType):
        tag = _STRING if isinstance(kind, types.String) else _ENUM
        return lambda _host, _context, value: _WORDS.pack(tag, *_name(value), 0)
    if isinstance(kind, types.FlagsType):
        return lambda _host, _context, value: _vector(_FLAGS, _new_flags, [_NAME.pack(*_name(one)) for one in value])
    if isinstance(kind, types.ListType | types.TupleType | types.RecordType):
        return _make_sequence(kind)
    if isinstance(kind, types.OptionType | types.ResultType | types.VariantType):
        return _make_choice(kind)
    raise TrapError("the result has a type that WASI 0.2 does not use")


def _make_sequence(kind: Any) -> Lower:
    if isinstance(kind, types.ListType):
        if isinstance(kind.element, types.U8):
            return _lower_bytes
        element = make_lower(kind.element)
        return lambda host, context, value: _vector(_LIST, _new_values, [element(host, context, one) for one in value])
    if isinstance(kind, types.TupleType):
        elements = [make_lower(one) for one in kind.elements]
        return lambda host, context, value: _vector(
            _TUPLE, _new_values, [lower(host, context, one) for lower, one in zip(elements, value, strict=True)]
        )
    fields = [(name, make_lower(one)) for name, one in kind.fields]
    return lambda host, context, value: _vector(
        _RECORD, _new_fields, [_NAME.pack(*_name(name)) + lower(host, context, value[name]) for name, lower in fields]
    )


def _make_choice(kind: Any) -> Lower:
    if isinstance(kind, types.OptionType):
        some = _make_box(kind.payload)
        return lambda host, context, value: _WORDS.pack(
            _OPTION, 0 if value is None else some(host, context, value), 0, 0
        )
    if isinstance(kind, types.ResultType):
        ok, err = _make_box(kind.ok), _make_box(kind.err)

        def lower_result(host: Host, context: int, value: Any) -> bytes:
            if type(value) is Err:
                return _WORDS.pack(_RESULT, 0, err(host, context, value.value), 0)
            return _WORDS.pack(_RESULT, 1, ok(host, context, value.value if type(value) is Ok else value), 0)

        return lower_result
    cases = {name: _make_box(one) for name, one in kind.cases}

    def lower_variant(host: Host, context: int, value: Any) -> bytes:
        case, payload = (value, None) if isinstance(value, str) else value
        box = cases[case](host, context, payload)
        return _WORDS.pack(_VARIANT, *_name(case), box)

    return lower_variant


def _make_box(kind: Any) -> Callable[[Host, int, Any], int]:
    if kind is None:
        return lambda _host, _context, _value: 0
    lower = make_lower(kind)
    return lambda host, context, value: _new_box(RawValue.from_buffer_copy(lower(host, context, value)))


def _lower_bytes(_host: Host, _context: int, content: bytes) -> bytes:
    image = bytearray(_BYTE_VALUE) * len(content)
    image[8::VALUE_BYTES] = content
    vector = _Vector()
    _new_values(vector, len(content), bytes(image))
    return _WORDS.pack(_LIST, vector[0], vector[1], 0)


def _vector(kind: int, new: Any, items: list[bytes]) -> bytes:
    vector = _Vector()
    new(vector, len(items), b"".join(items))
    return _WORDS.pack(kind, vector[0], vector[1], 0)


def _name(text: str) -> tuple[int, int]:
    encoded, vector = text.encode("utf-8", "replace"), _Vector()
    _new_bytes(vector, len(encoded), encoded)
    return vector[0], vector[1]
