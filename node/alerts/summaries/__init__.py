"""The text about an incident: the rules' finding, which is the headline, and a model's summary below it.

**Finding** (`brief.py`). The diagnosis is reduced to a symptom, a cause, the decisive log message, advice and a
command. No model has a say in it. The API calls it `summary`.

**Summary** (`summarizer.py`). A model gets the finding with a part of the incident report (`node.alerts.report`), and
says what the error means and how it can arise (`prompt.py`). A sentence is shown once it has passed `fact_check.py`.
It can still be false, so it is labelled, and no action depends on it. The model is the node's own (`local_writer.py`),
or one behind an OpenAI-compatible endpoint (`driver.py`). The API calls this text `prose` or `account`.

Without `[ai.summary] url` no data leaves the cluster. A node that cannot decrypt all secrets of the incident's projects
sends an endpoint nothing, because it could not redact the report.
"""
