"""Convert a stored Kubernetes object to what `kubectl get` shows.

The API server stores some kinds in an older API version than it serves, and fills in defaults when it reads an object.
Those defaults are not in the stored value.
"""

from collections.abc import Callable
from typing import Any, Final

from quorate.ops.keys.kubernetes import final_version

Object = dict[str, Any]


def as_shown(found: Any, revision: int = 0) -> Any:
    """Convert the result of `read_value` as kubectl does: add resourceVersion, and hide managedFields."""
    if not isinstance(found, dict) or not isinstance(found.get("metadata"), dict):
        return found
    if not isinstance(found.get("apiVersion"), str) or not isinstance(found.get("kind"), str):
        return found
    metadata = {name: value for name, value in found["metadata"].items() if name != "managedFields"}
    if revision:
        metadata["resourceVersion"] = str(revision)
    shown = {**found, "apiVersion": final_version(found["apiVersion"], found["kind"]), "metadata": metadata}
    change = _CHANGES.get((shown["apiVersion"], shown["kind"]))
    try:
        return shown if change is None else change(shown)
    except AttributeError, LookupError, TypeError, ValueError:
        return shown  # required fields are missing, so no API server wrote it


def _claim(shown: Object) -> Object:
    return {**shown, "status": {"phase": "Pending", **shown.get("status", {})}}


def _job(shown: Object) -> Object:
    labels = shown["metadata"].get("labels") or shown["spec"]["template"]["metadata"].get("labels")
    return {**shown, "metadata": {**shown["metadata"], "labels": labels}} if labels else shown


def _stateful_set(shown: Object) -> Object:
    claims = shown["spec"].get("volumeClaimTemplates")
    if not claims:
        return shown
    named = [{"apiVersion": "v1", "kind": "PersistentVolumeClaim", **claim} for claim in claims]
    return {**shown, "spec": {**shown["spec"], "volumeClaimTemplates": named}}


def _definition(shown: Object) -> Object:
    """Convert a v1beta1 CustomResourceDefinition to v1, which repeats the shared fields in each version."""
    spec = dict(shown["spec"])
    common = {
        "additionalPrinterColumns": spec.pop("additionalPrinterColumns", None),
        "schema": spec.pop("validation", None),
        "selectableFields": spec.pop("selectableFields", None),
        "subresources": spec.pop("subresources", None),
    }
    common = {name: value for name, value in common.items() if value is not None}
    only = spec.pop("version", "")
    if not spec.pop("preserveUnknownFields", False):
        spec["versions"] = [
            _version({**common, **version})
            for version in spec.get("versions") or [{"name": only, "served": True, "storage": True}]
        ]
    conversion = dict(spec.get("conversion", {}))
    hook = {name: conversion.pop(name, None) for name in ("webhookClientConfig", "conversionReviewVersions")}
    if hook["webhookClientConfig"] is not None:
        conversion["webhook"] = {
            "clientConfig": hook["webhookClientConfig"],
            "conversionReviewVersions": hook["conversionReviewVersions"],
        }
    return {**shown, "apiVersion": "apiextensions.k8s.io/v1", "spec": {**spec, "conversion": conversion}}


def _version(version: Object) -> Object:
    columns = version.get("additionalPrinterColumns")
    if columns is None:
        return version
    renamed = [{"jsonPath" if name == "JSONPath" else name: value for name, value in each.items()} for each in columns]
    return {**version, "additionalPrinterColumns": renamed}


_CHANGES: Final[dict[tuple[str, str], Callable[[Object], Object]]] = {
    ("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition"): _definition,
    ("apps/v1", "StatefulSet"): _stateful_set,
    ("batch/v1", "Job"): _job,
    ("v1", "PersistentVolumeClaim"): _claim,
}
