#!/usr/bin/env python3
"""Checks the routes for keys, transactions and sessions against openapi.json, with every described parameter.

Usage: openapi_keys.py ADMIN_ADDRESS

The ensemble must have the ephemeral key /held.
"""

import http.client
import json
import sys
from urllib.parse import parse_qsl, urlsplit

from openapi import Description

TIMEOUT_SECONDS = 60
# These need faults, large bodies, slow clients or users. The tests in cli/http cover them.
UNPROVOKED_STATUSES = {"401", "408", "413", "503", "504", "default"}


def send(method, path, body=None, headers=None):
    connection = http.client.HTTPConnection(sys.argv[1], timeout=TIMEOUT_SECONDS)
    connection.request(method, path, body, headers or {})
    return connection.getresponse()


description = Description(json.load(send("GET", "/v1/openapi.json")))
operations = description.operations("keys")
used_parameters = {name: set() for name in operations}


def call(method, path, status, body=None, headers=None):
    """Returns the decoded JSON, or else the unread response."""
    response = send(method, path, body, headers)
    place = f"{method} {path}"
    assert response.status == status, (place, response.status, response.read())
    described = description.response(method, path, status)
    query = dict(parse_qsl(urlsplit(path).query, keep_blank_values=True))
    if status not in (400, 403):
        used_parameters[description.pattern_of(path), method.lower()].update(query, headers or {})
    if "watch" not in query:
        absent = {name for name in described.get("headers", {}) if name not in response.headers}
        is_without_value = "list" in query or "acl" in query
        assert absent == ({"ETag"} if is_without_value and status == 200 else set()), f"{place} lacks {absent}"
    if "content" not in described:
        assert not response.read(), place
        return response
    media_type = response.headers.get_content_type()
    assert media_type in described["content"], (place, media_type)
    if media_type != "application/json":
        return response
    answer = json.load(response)
    description.fits(described["content"][media_type]["schema"], answer, place)
    return answer


def transact(status, transaction):
    description.fits({"$ref": "#/components/schemas/Transaction"}, transaction, "the transaction")
    return call("POST", "/v1/txn", status, json.dumps(transaction))


def read_until(stream, kind):
    """Checks the events of a stream up to the first one of this kind, and returns its id."""
    fields = {}
    for line in stream:
        name, _, value = line.decode().rstrip("\n").partition(": ")
        fields[name] = value
        if line == b"\n" and "data" in fields:
            event = json.loads(fields["data"])
            description.fits({"$ref": "#/components/schemas/WatchEvent"}, event, "an event")
            assert event["event"] == fields["event"] and "id" in fields, fields
            if event["event"] == kind:
                return fields["id"]
            fields = {}
    raise AssertionError(f"the stream has ended without the event {kind}")


def check_keys():
    created = call("PUT", "/v1/kv/app/a", 201, b"text", {"If-None-Match": "*"})
    old = f'"{created["modified"]}"'
    assert call("GET", "/v1/kv/app%2Fa", 200, headers={"If-Match": old}).read() == b"text"
    call("GET", "/v1/kv/app/a", 304, headers={"If-None-Match": old})
    call("HEAD", "/v1/kv/app/a", 200)
    call("PUT", "/v1/kv/app/a", 200, b"\xff", {"If-Match": old})
    assert "value_base64" in call("GET", "/v1/kv/app/a?meta", 200)
    assert call("GET", "/v1/kv/app/a?acl", 200)["acl"]
    assert call("GET", "/v1/kv/app?list&contains=a&order=created", 200)["matches"] == 1
    assert call("PUT", "/v1/kv/app/b?ttl=1h", 201, b"")["owner"]
    assert call("GET", "/v1/kv/held?meta=true", 200)["owner"]
    page = call("GET", "/v1/kv/app?list&limit=1", 200)
    assert call("GET", f"/v1/kv/app?list&recursive&values&partial&after={page['next']}", 200)["keys"]
    for method in ("GET", "PUT", "DELETE"):
        call(method, "/v1/kv/app/a", 412, headers={"If-Match": old})
    for method in ("GET", "HEAD", "DELETE"):
        call(method, "/v1/kv/absent", 404)
    call("PUT", "/v1/kv/held/child", 409, b"")
    call("DELETE", "/v1/kv/app", 409)
    call("DELETE", "/v1/kv/app/b", 200)


def check_transactions():
    steps = [["get", "app/a"], ["get", "absent"], ["set", "app/c", {"value_base64": "/wA="}], ["delete", "app/c"],
             ["add", "app/d", "", "container"], ["next", "app/d", "job-", 1.5], ["check", "app/d", "children", 1]]
    assert len(transact(200, {"if": [["app/a", "version", 1]], "then": steps})["steps"]) == len(steps)
    assert not transact(200, {"if": [["app/a", "absent"]], "else": [["get", "app"]]})["held"]
    for step in (["add", "app/a", "x"], ["delete", "absent"], ["check", "app/a", "absent"]):
        assert transact(409, {"then": [step]})["failed"]


def check_watches():
    position = read_until(call("GET", "/v1/kv/app?watch&initial", 200), "whole")
    call("PUT", "/v1/kv/app", 200, b"new")
    call("DELETE", "/v1/kv/app?recursive", 200)
    read_until(call("GET", f"/v1/kv/app?watch&only&from={position}", 200), "deleted")
    read_until(call("GET", "/v1/kv/app?watch", 200, headers={"Last-Event-ID": "1@1"}), "lost")
    read_until(call("GET", "/v1/kv/app?watch", 200), "upto")


check_keys()
check_transactions()
check_watches()
assert any("/held" in session["owned"] for session in call("GET", "/v1/sessions?limit=9&after=0", 200)["sessions"])

for (pattern, method), operation in operations.items():
    if method != "head":
        path = pattern.replace("{key}", "app")
        call(method.upper(), f"{path}?frobnicate", 400)
        call(method.upper(), path, 403, headers={"Origin": "https://other.example"})
    described = {description.resolve(parameter)["name"] for parameter in operation.get("parameters", [])}
    assert used_parameters[pattern, method] == described, (pattern, method, used_parameters[pattern, method])
    # The other operations answer 404 only while the setting is off.
    skipped = UNPROVOKED_STATUSES | ({"404"} if method in ("put", "post") or pattern == "/v1/sessions" else set())
    for status in set(operation["responses"]) - skipped:
        assert (pattern, method, int(status)) in description.seen, f"no test for {method} {pattern}: {status}"
print(f"checked {len(operations)} operations")
