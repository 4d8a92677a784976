"""Two-sentence alert summaries: what broke and its likely cause, then the next step.

**Template** (`brief.py`). The diagnosis is reduced to a symptom, a cause, the decisive log message, advice and a
command. Joined as they are, these form the summary that is always available.

**Local model** (`summarizer.py`, `decisive_line.py`). Where rules do not recognize a failure, the node's model rates
each log line by its meaning, and the most serious one is quoted after the template. The model returns only numbers, so
it cannot state anything false, and it reads each line alone. It writes no text, because small models misstate errors
in ways that no check of their words detects; the benchmarks page has the figures.

**External model** (`driver.py`). The operator may configure an OpenAI-compatible endpoint in `[ai.summary]`; without it
no data leaves the node. Such a model cannot be constrained, and checking that every name and number occurs in the
evidence is not enough: “redis killed web” uses only words from “web was killed by redis”. It therefore gets a list of
statements (`allowed_statements.py`), which it may only select, order and join; `fact_check.py` drops other sentences.
The request (`chat_request.py`) contains service and node names, counts, and log lines. Anything that looks like a
secret is redacted, as is the value of every secret that the service can read. A node that cannot decrypt all those
secrets sends no log lines, because it could not redact them.
"""
