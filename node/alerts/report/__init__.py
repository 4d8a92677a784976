"""The incident report: the rules' finding and numbered evidence, for people and for the model. It needs no model.

`reader.py` reads the revisions, log context and metrics of a diagnosed alert with the caller's own rights.
`builder.py` redacts and numbers them, `metrics.py` words the time series, and `markdown.py` writes the document.
"""
