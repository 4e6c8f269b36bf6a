"""Faulty controllers: one leaks objects, and one keeps updating them."""

from dataclasses import dataclass

from tests.cluster.load import ApiWriter
from tests.cluster.results import Outcome

OBJECT_BYTES = 250_000  # annotations can hold 256 KiB
NAMESPACES = [f"team{number}" for number in range(4)]  # in a single one, only that namespace would be refused


@dataclass(frozen=True)
class Resource:
    api: str
    plural: str
    prefix: str  # of its keys
    fields: dict


class Leaker(ApiWriter):
    """Creates large objects with the label `leaked`: half of the quota quickly, and then up to 1% per second."""

    interval_s = 0.02

    def __init__(self, resource: Resource, quota: int) -> None:
        super().__init__()
        self._resource = resource
        self._quota = quota

    def refusal(self) -> str:
        """Return the last error if the last ten requests have failed, or ""."""
        errors = [each.error for each in self.attempts[-10:] if each.error]
        return errors[-1] if len(errors) == 10 else ""

    def _write(self, key: str) -> tuple[Outcome, str]:
        if len(self.attempts) * OBJECT_BYTES > self._quota / 2:
            self.interval_s = 100 * OBJECT_BYTES / self._quota
        resource, namespace = self._resource, NAMESPACES[len(self.attempts) % len(NAMESPACES)]
        metadata = {"name": key, "labels": {"leaked": ""}, "annotations": {"data": "x" * OBJECT_BYTES}}
        body = {"metadata": metadata, **resource.fields}
        if resource.plural == "events":
            body["involvedObject"] = {"namespace": namespace}
        return self._request("POST", f"{resource.api}/namespaces/{namespace}/{resource.plural}", body)


class Flooder(ApiWriter):
    """Updates an existing ConfigMap with 2 kB.

    Its rate is limited, because the space that a leak leaves of this small quota must hold 10 s of history.
    """

    interval_s = 0.1

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name

    def _write(self, key: str) -> tuple[Outcome, str]:
        body = {"metadata": {"name": self._name}, "data": {"data": key.ljust(2000)}}
        return self._request("PUT", f"{self.PATH}/{self._name}", body)
