"""Ask the questions, and print each answer with its latency."""

import argparse
import statistics
import time
from urllib.parse import urlencode

from simulations.bench.system.incidents.bench_node import add_node_options, add_record_option, bench_node
from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.incidents.recordings import load_recordings, save_recording
from simulations.bench.system.questions.catalog import QUESTIONS
from simulations.bench.system.questions.scenario import IMAGES, NODE, running_scenario
from tests.support.waiting import pause

ANSWER_TIMEOUT_S = 180.0
WARM_UP_QUESTION = "has web been gobbling anything unusual"
WARM_UP_S = 240.0
WARM_LATENCY_S = 15.0


def main():
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.system.questions", description=__doc__)
    add_node_options(parser)
    add_record_option(parser)
    options = parser.parse_args()
    questions = {f"question-{number:02}": question for number, question in enumerate(QUESTIONS, 1)}
    recordings = load_recordings(options.record, questions)

    load_images(IMAGES)
    with bench_node(options, "--name", NODE) as node, running_scenario(node):
        if options.model:
            warm_up(node)
        for name, question in questions.items():
            if name not in recordings:
                recordings[name] = ask(node, question.text, question.earlier)
                save_recording(options.record, name, recordings[name])
            print(describe(question, recordings[name]), flush=True)

    latencies_s = [recording["latency_s"] for recording in recordings.values()]
    print(f"\n{options.model.name if options.model else 'no model'}")
    print(f"latency: median {statistics.median(latencies_s):.2f} s, maximum {max(latencies_s):.2f} s")


def warm_up(node):
    """Wait until the model has evaluated its prompt, which a node does once and which outlasts a question."""
    began = time.monotonic()
    while ask(node, WARM_UP_QUESTION)["latency_s"] > WARM_LATENCY_S and time.monotonic() < began + WARM_UP_S:
        pause(5)
    print(f"the model's warm-up took {time.monotonic() - began:.0f} s", flush=True)


def ask(node, text, earlier=()):
    """Return the reply and its latency."""
    query = urlencode({"question": text, "earlier": earlier}, doseq=True)
    began = time.monotonic()
    try:
        response = node.get(f"/v1/ask?{query}", timeout_s=ANSWER_TIMEOUT_S)
        reply = response.json() if response.status == 200 else {"reason": f"HTTP {response.status}: {response.text}"}
    except TimeoutError:
        reply = {"reason": "timed out"}
    return {"reply": reply, "latency_s": time.monotonic() - began}


def describe(question, recording):
    reply = recording["reply"]
    lines = [f"{statement['text']}  [{statement.get('command', '')}]" for statement in reply.get("statements", ())]
    lines += [f"({key}: {reply[key]})" for key in ("reason", "left_out", "model") if reply.get(key)]
    lines.append(f"A GOOD ANSWER: {question.good}")

    title = f"{recording['latency_s']:5.2f} s  {' > '.join((*question.earlier, question.text))}"
    return "\n    ".join([title, *lines])


if __name__ == "__main__":
    main()
