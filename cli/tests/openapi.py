"""Compares the answers of the admin port with their description in openapi.json."""

import re

TYPES = {"object": dict, "array": list, "string": str, "integer": int, "number": (int, float),
         "boolean": bool}


class Description:
    def __init__(self, document):
        self.document = document
        self.seen = set()

    def check(self, method, path, status, answer):
        """Raises an exception unless the answer matches the description."""
        path = path.split("?")[0]
        for pattern, operations in self.document["paths"].items():
            if re.fullmatch(re.sub(r"{\w+}", "[^/]+", pattern), path):
                response = operations[method.lower()]["responses"][str(status)]
                self.fits(response["content"]["application/json"]["schema"], answer, path)
                self.seen.add((pattern, method.lower(), status))
                return
        raise AssertionError(f"{path} is not described")

    def fits(self, schema, value, place):
        if "$ref" in schema:
            schema = self.document["components"]["schemas"][schema["$ref"].split("/")[-1]]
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

    def unseen(self):
        """Returns the operations that return JSON, but of which `check` has not seen a successful answer."""
        return [(path, method) for path, operations in self.document["paths"].items()
                for method, operation in operations.items()
                if "application/json" in operation["responses"]["200"]["content"]
                and (path, method, 200) not in self.seen]
