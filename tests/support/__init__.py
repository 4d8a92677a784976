"""Harnesses, fakes and contract suites that several tiers use."""
