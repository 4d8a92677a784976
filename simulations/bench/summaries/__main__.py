"""Measure what the language model adds to alert summaries. Without --model, a fixed rule chooses log lines."""

import argparse
import random
import sys
from collections.abc import Sequence
from pathlib import Path

import msgspec
import trio

from orca.errors import OrcaError
from simulations.bench.report import print_progress, show
from simulations.bench.summaries.account_cases import recorded_reports, unseen_reports
from simulations.bench.summaries.account_runner import write_accounts
from simulations.bench.summaries.blind_comparison import Key, Verdict, read_cases, read_json, score, sheet_and_key
from simulations.bench.summaries.runner import Case, Written, by_model, by_rule, cost_of
from simulations.bench.summaries.unfamiliar_logs import line_scores, log_cases


def _summarize(cases: Sequence[Case], model: Path | None) -> list[Written]:
    control = [by_rule(one) for one in cases]
    if model is None:
        return control
    written = trio.run(by_model, cases, model.absolute())
    show(cost_of(written))
    same = sum(one.text == other.text for one, other in zip(written, control, strict=True))
    sys.stdout.write(f"identical to the control: {same} of {len(cases)}\n")
    return written


def _write(given: argparse.Namespace) -> list[str]:
    cases = read_cases(given.recordings)
    given.out.mkdir(parents=True, exist_ok=True)
    written = _summarize(cases, given.model)
    sheet, key = sheet_and_key(cases, written, random.Random())
    (given.out / "sheet.md").write_text(sheet, encoding="utf-8")
    for name, content in (("key.json", key), ("summaries.json", written)):
        (given.out / name).write_bytes(msgspec.json.format(msgspec.json.encode(content)))
    return [f"{len(key.pairs)} of {len(cases)} differ from the template; show the judge only {given.out / 'sheet.md'}"]


def _score(given: argparse.Namespace) -> list[str]:
    key = read_json(given.key, Key)
    outcomes, total = score(key, read_json(given.verdicts, dict[int, Verdict])), len(key.pairs) + len(key.unchanged)
    return [f"{what}: {len(names)} of {total} {' '.join(sorted(names))}" for what, names in outcomes.items()]


def _lines(given: argparse.Namespace) -> list[str]:
    cases = log_cases(given.set)
    scores = line_scores(cases, [one.text for one in _summarize(cases, given.model)])
    return [f"{what}: {count}" for what, count in scores.items()]


def _accounts(given: argparse.Namespace) -> list[str]:
    reports = recorded_reports(given.recordings) if given.recordings else unseen_reports()
    chosen = dict(list(reports.items())[: given.first])
    show(trio.run(write_accounts, chosen, given.model and given.model.absolute()))
    return []


def main(arguments: Sequence[str]) -> int:
    """Run one step. Return 2 if an input or the model cannot be used."""
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    steps = parser.add_subparsers(required=True, dest="step")
    write = steps.add_parser("write", help="summarize recordings into sheet.md, key.json and summaries.json")
    write.add_argument("recordings", type=Path)
    write.add_argument("out", type=Path)
    count = steps.add_parser("score", help="count a judge's verdicts")
    count.add_argument("key", type=Path)
    count.add_argument("verdicts", type=Path)
    lines = steps.add_parser("lines", help="find the decisive line in unfamiliar logs")
    lines.add_argument("--set", choices=("development", "test"), default="test")
    accounts = steps.add_parser("accounts", help="write accounts of 30 incidents; by default with the installed model")
    accounts.add_argument("--first", type=int, choices=range(1, 31), metavar="N", help="only the first N incidents")
    accounts.add_argument("--recordings", type=Path, metavar="DIR", help="use these incidents instead")
    for one in (write, lines, accounts):
        one.add_argument("--model", type=Path, metavar="GGUF")
    given = parser.parse_args(arguments)
    try:
        report = {"write": _write, "score": _score, "lines": _lines, "accounts": _accounts}[given.step](given)
    except (OrcaError, OSError) as error:
        print_progress(str(error))
        return 2
    sys.stdout.writelines(f"{line}\n" for line in report)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
