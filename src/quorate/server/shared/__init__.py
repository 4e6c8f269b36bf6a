"""Configuration, types and interfaces that the other subpackages of `server` share."""
