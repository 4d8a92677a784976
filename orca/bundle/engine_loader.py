"""Load the fastest build of llama.cpp that this processor can run. The engine has this file as its `__init__.py`."""

import json
import os
from pathlib import Path


def choose_variant(variants: list[tuple[str, list[str]]], cpuinfo: str) -> str:
    """Return the name of the first variant whose flags `cpuinfo` lists for every core."""
    cores = []
    for line in cpuinfo.splitlines():
        key, _, flags = line.partition(":")
        if key.strip() in {"flags", "Features"}:  # on x86 and on ARM
            cores.append(set(flags.split()))

    available = set.intersection(*cores) if cores else set()
    return next(name for name, needed in variants if available.issuperset(needed))


if __name__ == "llama_cpp":
    _directory = Path(__file__).parent
    _engine = json.loads((_directory / "engine.json").read_bytes())
    __version__ = _engine["version"]
    _variant = choose_variant(_engine["variants"], Path("/proc/cpuinfo").read_text())
    os.environ.setdefault("LLAMA_CPP_LIB_PATH", str(_directory / _variant))

    from llama_cpp.llama_cpp import *  # noqa: F403
