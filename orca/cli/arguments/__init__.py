"""The options and arguments that several commands take, and their completion."""
