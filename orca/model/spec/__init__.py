"""The service spec. `service` has the whole; the other modules have its sections, and what follows from them."""
