"""Finds the example commands of the manual, and runs them."""
