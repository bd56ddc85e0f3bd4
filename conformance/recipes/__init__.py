"""Recipes of kazoo and Curator under faults."""
