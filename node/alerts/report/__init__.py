"""The incident report: the rules' finding and numbered evidence, for people and for the model. It needs no model.

`reader.py` reads the revisions, logs (`log_reader.py`) and metrics of a diagnosed alert with the caller's own rights.
`notable_lines.py` finds the unusual lines of its services and their dependencies, and `metrics.py` words the time
series. `builder.py` redacts and numbers the evidence, and `markdown.py` writes the document.
"""
