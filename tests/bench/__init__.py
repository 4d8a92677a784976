"""Benchmarks that need the test harness. `python -m simulations.bench NAME` runs them from a checkout."""
