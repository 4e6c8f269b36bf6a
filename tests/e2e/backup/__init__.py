"""Continuous backup with real agents and clusters."""
