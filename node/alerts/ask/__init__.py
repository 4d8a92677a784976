"""Answers to plain-English questions: `orca ask "why is web slow?"`. No I/O.

A question selects one of a fixed list of read-only queries, its *topic* (`topics.py`). `question_parser.py` finds the
topic by keywords, along with a time range and the services, replicas and nodes that are named, or described as in "the
database" (`subjects.py`). `follow_up.py` fills in what a question leaves to the earlier ones.

If no keyword fits or unknown words remain, the answer is a *fallback*: it says so, and adds the state of the named
service or of the cluster to the topics that were found. The local model may choose one more (`model_topic.py`). An
answer also says if its subject was not named, but taken from an earlier question or from an alert.

For each topic the endpoint gathers facts (`fact_types.py`) with the caller's permissions, through the same functions
and routes (`sources.py`) that serve other commands. `answer_builder.py` picks templates over these facts
(`cited_statements.py`, `troubleshooting.py` and the `*_answers.py` modules). Each statement cites its evidence and a
command that shows more. An answer thus reveals nothing that other commands would not, and the model sees only the
question. Whatever is asked about a service with a firing alert, the answer includes that alert.

A missing alert does not show that something works. Each kind of thing has its own check, and an answer names what it
could not check: an unknown word, a route that the caller may not read, or a node that does not respond.
"""
