"""Run, wake and supervise tasks and processes."""
