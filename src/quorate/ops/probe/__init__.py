"""Collection of status and metrics from the members of a cluster."""
