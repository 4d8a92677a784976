"""The messages that both a node and the command line show."""
