"""The Wasm runtime keeps the contract of all runtimes."""

from pathlib import Path

import pytest

from tests.process.node.runtime.wasm.guests import WasmSubject
from tests.support.contracts.runtime import RuntimeContract

pytestmark = pytest.mark.long


class TestWasmRuntime(RuntimeContract):
    @pytest.fixture
    def subject(self, tmp_path: Path) -> WasmSubject:
        return WasmSubject(tmp_path)
