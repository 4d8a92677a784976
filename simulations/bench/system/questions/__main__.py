"""Ask a set of questions, and print each answer with its score and latency."""

import argparse
import statistics
import time
from urllib.parse import urlencode

from simulations.bench.system.incidents.bench_node import add_shared_options, bench_node
from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.questions.question import SET_MODULES, load_questions
from simulations.bench.system.questions.scenario import IMAGES, NODE, running_scenario

ANSWER_TIMEOUT_S = 180.0


def main():
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.system.questions", description=__doc__)
    add_shared_options(parser, SET_MODULES)
    options = parser.parse_args()
    questions = load_questions(options.set)
    load_images(IMAGES)
    with bench_node(options, "--name", NODE) as node, running_scenario(node):
        useful, latencies_s = zip(*(ask(node, question) for question in questions), strict=True)
    follow_ups = [passed for passed, question in zip(useful, questions, strict=True) if question.earlier]
    print(f"\n{options.set}, {options.model.name if options.model else 'no model'}")
    print(f"useful      {sum(useful)}/{len(useful)}  {sum(useful) / len(useful):.0%}")
    print(f"follow-ups  {sum(follow_ups)}/{len(follow_ups)}")
    print(f"latency     median {statistics.median(latencies_s):.2f} s, maximum {max(latencies_s):.2f} s")


def ask(node, question):
    """Print the answer. Return whether it is useful, and its latency."""
    query = urlencode({"question": question.text, "earlier": question.earlier}, doseq=True)
    began = time.monotonic()
    try:
        response = node.get(f"/v1/ask?{query}", timeout_s=ANSWER_TIMEOUT_S)
        reply = response.json() if response.status == 200 else {"reason": f"HTTP {response.status}: {response.text}"}
    except TimeoutError:
        reply = {"reason": "timed out"}
    latency_s = time.monotonic() - began
    problems = question.problems(reply)
    lines = [f"{one['text']}  [{one.get('command', '')}]" for one in reply.get("statements", ())]
    lines += [f"({reply['reason'].strip()})"] if reply.get("reason") else []
    lines += [f"PROBLEM: {problem}" for problem in problems]
    title = f"{'MISS' if problems else 'ok':<5}{latency_s:5.2f} s  {' > '.join((*question.earlier, question.text))}"
    print("\n    ".join([title, *lines]), flush=True)
    return not problems, latency_s


if __name__ == "__main__":
    main()
