"""Compares the answers of the admin port with their description in openapi.json."""

import re

TYPES = {"object": dict, "array": list, "string": str, "integer": int, "number": (int, float),
         "boolean": bool}


class Description:
    def __init__(self, document):
        self.document = document
        self.seen = set()

    def resolve(self, item):
        """Follows a reference into `components`."""
        if "$ref" not in item:
            return item
        section, name = item["$ref"].split("/")[-2:]
        return self.document["components"][section][name]

    def operations(self, tag):
        """Returns the operations with this tag, or those without one, by their path and method."""
        return {(path, method): operation for path, item in self.document["paths"].items()
                for method, operation in item.items()
                if isinstance(operation, dict) and tag in operation.get("tags", [None])}

    def pattern_of(self, path):
        path = path.split("?")[0]
        for pattern in self.document["paths"]:
            if re.fullmatch(re.sub(r"{\w+}", "[^/]+", pattern.replace("{key}", ".*")), path):
                return pattern
        raise AssertionError(f"{path} is not described")

    def response(self, method, path, status):
        """Returns the description of a response, and records that it has occurred."""
        pattern = self.pattern_of(path)
        responses = self.document["paths"][pattern][method.lower()]["responses"]
        assert str(status) in responses, f"{method} {path}: the status {status} is not described"
        self.seen.add((pattern, method.lower(), status))
        return self.resolve(responses[str(status)])

    def check(self, method, path, status, answer):
        """Raises an exception unless the answer matches the description."""
        self.fits(self.response(method, path, status)["content"]["application/json"]["schema"], answer, path)

    def fits(self, schema, value, place):
        schema = self.resolve(schema)
        if "oneOf" in schema:
            errors = []
            for alternative in schema["oneOf"]:
                try:
                    self.fits(alternative, value, place)
                except AssertionError as error:
                    errors.append(error)
            assert len(errors) == len(schema["oneOf"]) - 1, f"{place} must fit exactly one schema: {errors}"
            return
        if value is None:
            assert schema.get("nullable"), f"{place} is null"
            return
        assert isinstance(value, TYPES[schema["type"]]), f"{place}: {value!r}"
        assert value in schema.get("enum", [value]), f"{place}: {value!r}"
        for number, item in enumerate(value if schema["type"] == "array" else []):
            self.fits(schema["items"], item, f"{place}[{number}]")
        if schema["type"] == "object":
            missing = set(schema.get("required", [])) - set(value)
            assert not missing, f"{place} lacks {missing}"
            for name, field in value.items():
                described = schema["properties"].get(name)
                assert described or schema.get("additionalProperties"), f"{place}.{name}"
                if described:
                    self.fits(described, field, f"{place}.{name}")

    def unseen(self, tag=None):
        """Returns the operations that return JSON, but of which `check` has not seen a successful answer."""
        return [(path, method) for (path, method), operation in self.operations(tag).items()
                if "application/json" in operation["responses"]["200"].get("content", {})
                and (path, method, 200) not in self.seen]
