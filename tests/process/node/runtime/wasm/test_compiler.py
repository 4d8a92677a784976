"""The Wasm compiler process: its errors and crashes."""

import sys
from pathlib import Path

import pytest

from node.runtime.wasm import compiler
from node.runtime.wasm.compiler import (
    CompileError,
    CompilerCrashError,
    compile_in_process,
    compile_in_subprocess,
    make_engine,
)


def ends(monkeypatch: pytest.MonkeyPatch, directory: Path, script: str) -> None:
    """The compiler is `script` instead."""
    program = directory / "python"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))


def test_machine_code_of_another_process_fits_the_engine_of_this_one() -> None:
    import wasmtime

    machine_code = compile_in_subprocess(b'(module (func (export "_start")))')
    assert machine_code[:1] == compiler.MODULE_TAG
    module = wasmtime.Module.deserialize(make_engine(), machine_code[1:])
    assert [one.name for one in module.exports] == ["_start"]


def test_invalid_module_is_reported_with_the_compilers_message() -> None:
    for content in (b"(module (func (export", compiler.WASM_MAGIC + b"\x01\x00\x00\x00\xff"):
        with pytest.raises(CompileError) as here:
            compile_in_process(content)
        with pytest.raises(CompileError) as apart:
            compile_in_subprocess(content)
        assert str(apart.value) == str(here.value) != ""


def test_killed_compiler_fails_only_one_module(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    ends(monkeypatch, tmp_path, "kill -9 $$")
    with pytest.raises(CompilerCrashError, match=r"signal 9.* memory"):
        compile_in_subprocess(b"")


def test_compiler_crash_output_is_quoted(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    ends(monkeypatch, tmp_path, "echo Traceback >&2; echo 'ImportError: no wasmtime' >&2; exit 1")
    with pytest.raises(CompilerCrashError, match="exit code 1: ImportError: no wasmtime"):
        compile_in_subprocess(b"")


def test_compiler_that_cannot_be_started_is_named(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(sys, "executable", str(tmp_path / "absent"))
    with pytest.raises(CompilerCrashError, match="not be started"):
        compile_in_subprocess(b"")
