"""The crash test of three members with the Helm chart's settings, which must heal without an operator.

Reading order: `pod` (the settings), `fleet` (the cluster and its clients), `faults`, and `checks`.
"""
