"""One project under the real Docker Compose and under Orca."""
