"""Benchmarks that use the hosts and images of the system tests. They run from a clone and are not packaged."""
