"""What a project remembers of the machine that deployed it, so that a deploy from any other makes the same release."""
