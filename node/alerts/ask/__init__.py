"""Rule-based answers to plain-English questions: `orca ask "why is web slow?"`.

`question_parser.py` extracts the names of existing services, replicas, projects and nodes, a time range, and one
*topic* from a fixed list (`topics.py`). The answer lists any words that were ignored. If an unknown word appears to be
the subject, the response suggests similar names instead: a misspelled name is never taken to mean the whole cluster. A
question without a topic gets example questions.

For each topic the endpoint gathers facts (`fact_types.py`) with the caller's permissions, through the same functions
that serve status, alerts, events, stats and why. `answer_builder.py` picks templates over these facts
(`cited_statements.py`, `troubleshooting.py`, `service_answers.py`, `cluster_answers.py`). Each statement cites its
evidence and a command that shows more. An answer thus reveals nothing that other commands would not, and prompt
injection is impossible: a question only selects templates.

No model is involved: it works offline, takes a few milliseconds, and gives the same answer on every node.
"""
