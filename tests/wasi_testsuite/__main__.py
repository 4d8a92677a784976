"""Run the preview 1 tests of WebAssembly/wasi-testsuite as Orca jobs: `python -m tests.wasi_testsuite DIRECTORY`.

DIRECTORY is a checkout of the branch `prod/testsuite-base`, which has the compiled tests.
"""

import argparse
import json
import shutil
import sys
from pathlib import Path

from tests.support.daemon import running_node
from tests.support.waiting import until

PATTERN = "tests/*/testsuite/wasm32-wasip1/*.wasm"
DEPLOY_S = 900


def expectations(test):
    path = test.with_suffix(".json")
    return json.loads(path.read_text()) if path.exists() else {}


def job(node, name, test):
    """Return the service for one test, which gets its own copy of its root directory."""
    wanted = expectations(test)
    env = ", ".join(f"{json.dumps(key)} = {json.dumps(value)}" for key, value in wanted.get("env", {}).items())
    lines = [
        "[[service]]",
        f'name = "{name}"',
        f"module = {json.dumps(node.file(f'{name}/{test.name}', test.read_bytes()))}",
        'restart = "never"',
        "orca_env = false",
        f"args = {json.dumps(wanted.get('args', []))}",
        f"env = {{ {env} }}",
    ]
    if "root" in wanted:
        root = shutil.copytree(test.parent / wanted["root"], node.directory / name / "root")
        lines.append(f'volumes = ["{root}:/"]')
    return "\n".join(lines)


def problem(node, name, test):
    """Wait for the job and return how it differs from what the test expects, or an empty string."""

    def ended():
        return next((one for one in node.copies(f"default/{name}") if one["phase"] in ("completed", "failed")), None)

    wanted, replica = expectations(test), until(ended, f"{test.name} ends", DEPLOY_S)
    is_right = replica["exit_code"] == wanted.get("exit_code", 0)
    if is_right and "stdout" not in wanted:
        return ""
    lines = [json.loads(line) for line in node.cli("--json", "logs", name).good().out.splitlines()]
    stdout = [line["text"] for line in lines if line["stream"] == "stdout"]
    if is_right and stdout == wanted["stdout"].splitlines():
        return ""
    return f"exit code {replica['exit_code']}: {[line['text'] for line in lines]}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    directory = parser.parse_args().directory
    tests = {f"test{number}": test for number, test in enumerate(sorted(directory.glob(PATTERN)))}
    if not tests:
        parser.error(f"{directory} has no {PATTERN}; check out the branch prod/testsuite-base")
    with running_node(needs_docker=False) as node:
        text = "\n\n".join(job(node, name, test) for name, test in tests.items())
        node.cli("deploy", "--detach", node.file("service.toml", text), timeout_s=DEPLOY_S).good()
        failures = [f"{test}: {found}" for name, test in tests.items() if (found := problem(node, name, test))]
    sys.stdout.write("\n".join([*failures, f"{len(tests) - len(failures)} of {len(tests)} passed\n"]))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
