"""Questions about the state, by subject. Handlers, the scheduler and nodes ask them; none of them changes the state."""
