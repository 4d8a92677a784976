"""Benchmark of `orca ask`: `python -m simulations.bench.system.questions`. It needs root and Docker.

Operators' questions are asked against one real scenario. Each answer is printed beside what a good one must hold, and
is labelled by reading. Four of the 30 questions ask for something that Orca cannot know. All labels are model-labelled.
"""
