"""Keeps `python -m tests.bench.NAME` working. The benchmarks are in `simulations/bench/`."""

from simulations.bench import system

__path__ = system.__path__
