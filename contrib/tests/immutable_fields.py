"""Fails if `helm upgrade` could not turn the objects in one file into those in another.

Usage: immutable_fields.py OLD.yaml NEW.yaml
"""

import sys
from pathlib import Path
from typing import Any

import yaml

Manifest = dict[str, Any]

# Kubernetes refuses a change of any other field in the spec of a StatefulSet.
MUTABLE_IN_STATEFUL_SET = {
    "minReadySeconds",
    "ordinals",
    "persistentVolumeClaimRetentionPolicy",
    "replicas",
    "template",
    "updateStrategy",
}
IMMUTABLE_IN_SERVICE = {
    "clusterIP",
    "clusterIPs",
    "healthCheckNodePort",
    "ipFamilies",
    "loadBalancerClass",
}
MUTABLE_KINDS = {"NetworkPolicy", "PodDisruptionBudget", "ServiceMonitor"}


def immutable_fields(manifest: Manifest) -> dict[str, Any]:
    kind = manifest["kind"]
    spec = manifest.get("spec", {})
    if kind == "StatefulSet":
        return {name: spec[name] for name in spec.keys() - MUTABLE_IN_STATEFUL_SET}
    if kind == "Service":
        return {name: spec[name] for name in spec.keys() & IMMUTABLE_IN_SERVICE}
    if kind == "ConfigMap":
        names = ["immutable", "data", "binaryData"] if manifest.get("immutable") else []
        return {name: manifest.get(name) for name in names}
    if kind in MUTABLE_KINDS:
        return {}
    sys.exit(f"add the immutable fields of the kind {kind} to {__file__}")


def read_objects(path: str) -> dict[str, Manifest]:
    objects = {}
    for manifest in filter(None, yaml.safe_load_all(Path(path).read_text())):
        metadata = manifest["metadata"]
        name = f"{manifest['kind']} {metadata['namespace']}/{metadata['name']}"
        objects[name] = manifest
    if not objects:
        sys.exit(f"{path} has no objects")
    return objects


def find_obstacles(old: dict[str, Manifest], new: dict[str, Manifest]) -> list[str]:
    obstacles = []
    for name, manifest in old.items():
        if name not in new:
            # Helm would delete the object. A renamed StatefulSet gets empty claims.
            obstacles.append(f"{name} is gone")
            continue
        before, after = immutable_fields(manifest), immutable_fields(new[name])
        for field in sorted(before.keys() | after.keys()):
            was, now = before.get(field), after.get(field)
            if was != now:
                obstacles.append(f"{name}: {field} changes from {was} to {now}")
    return obstacles


def main() -> None:
    old_path, new_path = sys.argv[1:]
    obstacles = find_obstacles(read_objects(old_path), read_objects(new_path))
    if obstacles:
        sys.exit("\n".join(obstacles))


if __name__ == "__main__":
    main()
