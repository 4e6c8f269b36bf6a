"""The health checks of `quorate doctor`."""
