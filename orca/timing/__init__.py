"""Time as a parameter: the clock's interface, backoff and rate limits. No I/O."""
