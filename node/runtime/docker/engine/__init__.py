"""Talk to the Docker Engine: the two transports, its responses and its event stream."""
