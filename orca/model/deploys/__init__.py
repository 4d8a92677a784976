"""Deploys: their requests, plans, order and locks, and the ways in which git starts them."""
