"""The commands about alerts, questions and the language model."""
