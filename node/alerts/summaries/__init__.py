"""Optional alert summaries from an external language model, checked so that they state nothing false.

The operator configures an OpenAI-compatible endpoint in `[ai.summary]`; without it nothing here runs and no data leaves
the node. The templated alert is always available immediately. The summary is added when it arrives and names its model,
and no operation waits for it.

**Input** (`allowed_statements.py`). Checking that every name and number occurs in the evidence is not enough: “redis
killed web” uses only words from “web was killed by redis”. The model therefore gets a list of statements, which it may
only select, order and join.

**Output** (`fact_check.py`). Each sentence must consist of whole statements, verbatim, joined by neutral words (and,
also, but). A possible cause must follow a hedge, a quoted line must be complete and introduced as output, and a command
must belong to the cause before it. Other sentences are dropped and counted. Since statements cannot be altered,
numbers, names, negations and relations stay correct, and a prompt injection in a log is just another line that may be
quoted.

**Data sent** (`chat_request.py`): service and node names, counts, and log lines. Anything that looks like a secret is
redacted, as is the value of every secret that the service can read. A node that cannot decrypt all those secrets sends
no log lines, because it could not redact them.
"""
