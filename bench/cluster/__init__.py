"""The benchmark of a Kubernetes cluster of the largest supported size. `__main__` describes it."""
