"""Benchmark of `orca ask`: `python -m simulations.bench.system.questions`. It needs root and Docker.

Operators' questions are asked against one real scenario, and each answer is scored by patterns for the facts that it
must and must not contain. The questions and their patterns are model-labelled. Patterns only approximate usefulness,
so every answer is printed.

The `development` set is for tuning. Do not read the `held_out` set or tune on it. The `on_call` set has no
patterns, and is labelled by reading.

The `unseen` set is also labelled by reading. Four of its 30 questions ask for something that Orca cannot know.
"""
