"""Tests of continuous backup that run agents and members as processes."""
