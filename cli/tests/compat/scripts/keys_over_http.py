"""Keys over HTTPS, four-letter words and metrics.

Runs in the environment that lib.sh describes. Later releases may add fields, metrics
and labels. With --record, prints the content of keys_over_http_metrics.txt.
"""

import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
from pathlib import Path

HOST = os.environ["HOST"]
RECORDED = Path(__file__).parent.parent / "0.3.0"
CERTS = RECORDED / "tls/certs"
METADATA = {
    *("key", "created", "modified", "children_changed", "created_at_ms"),
    *("modified_at_ms", "version", "children_version", "children", "owner"),
}


def zabkeeper(*arguments):
    options = ["--endpoints", f"{HOST}:4323", "--tls", CERTS / "admin"]
    command = ["zabkeeper", *arguments, *options, "--timeout=60s", "--output=json"]
    return json.loads(subprocess.check_output(command))


def connect(port, user):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(CERTS / "ca.crt")
    if user:
        context.load_cert_chain(
            CERTS / user / "client.crt", CERTS / user / "client.key"
        )
    plain = socket.create_connection((HOST, port), timeout=60)
    return context.wrap_socket(plain, server_hostname="localhost")


def request(method, path, body=None, headers=None, user="admin"):
    connection = http.client.HTTPConnection(HOST, 4324)
    connection.sock = connect(4324, user)
    connection.request(method, path, body, headers or {})
    return connection.getresponse()


def api(method, path, status=200, **options):
    response = request(method, path, **options)
    body = response.read()
    assert response.status == status, f"{method} {path}: {response.status} {body}"
    return json.loads(body)


def refused(method, path, status, code, **options):
    error = api(method, path, status, **options)
    assert error["code"] == code and error["error"], f"{method} {path}: {error}"


def keys():
    color = "/v1/kv/app/color"
    refused("GET", color, 404, "key_not_found")
    assert api("PUT", color, 201, body="red").keys() >= METADATA
    response = request("GET", color)
    etag = response.getheader("ETag")
    assert response.read() == b"red"
    entry = api("GET", f"{color}?meta")
    assert entry["value"] == "red" and etag == f'"{entry["modified"]}"', entry
    assert request("GET", color, headers={"If-None-Match": etag}).status == 304
    assert api("PUT", color, body="blue", headers={"If-Match": etag})["version"] == 1
    for condition in ({"If-Match": etag}, {"If-None-Match": "*"}):
        refused("PUT", color, 412, "precondition_failed", body="x", headers=condition)
    entry = api("PUT", "/v1/kv/app/jobs/a%20b?ttl=10m", 201, body=b"\xff")
    assert entry["owner"] == {"time_to_live_ms": 600000}, entry
    refused("PUT", "/v1/kv/app/x?ttl=soon", 400, "invalid", body="x")

    page = api("GET", "/v1/kv/app?list&values&limit=1")
    assert page["keys"][0]["value"] == "blue" and page["revision"], page
    page = api("GET", f"/v1/kv/app?list&recursive&values&after={page['next']}")
    assert [entry["key"] for entry in page["keys"]] == ["/app/jobs", "/app/jobs/a b"]
    assert page["keys"][1]["value_base64"] == "/w==" and page["next"] is None, page
    refused("DELETE", "/v1/kv/app/jobs", 409, "has_children")
    api("DELETE", "/v1/kv/app/jobs?recursive")


def transactions():
    txn = {
        "if": [["app/color", "value", "blue"]],
        "then": [["set", "app/color", "green"], ["add", "app/previous", "blue"]],
        "else": [["get", "app/color"]],
    }
    for held, steps in ((True, 2), (False, 1)):
        result = api("POST", "/v1/txn", body=json.dumps(txn))
        assert (result["held"], len(result["steps"])) == (held, steps), result
        assert result["failed"] is None and result["revision"], result
    exists = json.dumps({"then": [["add", "app/color", "x"]]})
    refused("POST", "/v1/txn", 409, "exists", body=exists)


def events(path, **options):
    response = request("GET", path, **options)
    assert response.getheader("Content-Type").startswith("text/event-stream")
    fields = {}
    for line in response:
        name, _, value = line.decode().rstrip("\n").partition(": ")
        fields[name] = value
        if name == "data" and fields["event"] != "upto":
            yield fields["event"], fields["id"], json.loads(value)


def watches():
    stream = events("/v1/kv/app/color?watch&only&initial")
    kind, _, event = next(stream)
    assert (kind, event["key"], event["value"]) == ("present", "/app/color", "green")
    kind, position, _ = next(stream)
    assert kind == "whole"
    api("PUT", "/v1/kv/app/color", body="white")
    path = "/v1/kv/app/color?watch&only"
    for watch in (stream, events(path, headers={"Last-Event-ID": position})):
        kind, _, event = next(watch)
        assert (kind, event["event"], event["value"]) == ("set", "set", "white")


def sessions():
    options = ["--endpoints", f"{HOST}:4323", "--tls", CERTS / "admin"]
    job = ["--session=60s", "--", "sh", "-c", "echo held; exec cat"]
    command = ["zabkeeper", "lock", "jobs/report", *options, *job]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as lock:
        assert lock.stdout.readline() == b"held\n"
        page = api("GET", "/v1/sessions?limit=100")
        assert page["next"] is None and page["revision"], page
        assert any(
            it["session"] and it["owned"] == ["/jobs/report"] for it in page["sessions"]
        )


def roles():
    zabkeeper("role", "add", "billing", "read,write:/billing")
    token = zabkeeper("user", "add", "billing", "--role", "billing")["token"]
    zabkeeper("access", "on")
    bearer = {"user": None, "headers": {"Authorization": f"Bearer {token}"}}
    api("PUT", "/v1/kv/billing", 201, body="12", **bearer)
    for credentials in (bearer, {"user": "billing"}):
        assert request("GET", "/v1/kv/billing", **credentials).read() == b"12"
        refused("GET", "/v1/kv/app/color", 403, "permission_denied", **credentials)
    refused("GET", "/v1/kv/billing", 401, "forbidden", user=None)
    foreign = {"Origin": "https://example.com"}
    refused("PUT", "/v1/kv/billing", 403, "cross_origin", body="x", headers=foreign)
    status = api("GET", "/v1/status")
    assert status["access"] == "on" and status["quorum"]["size"] == 1, status
    assert status["nodes"][0].keys() >= {"release", "tls", "storage"}, status


def words():
    for word, expected in [
        ("ruok", "imok"),
        ("isro", "rw"),
        ("srvr", "\nMode: "),
        ("mntr", "\nzk_znode_count\t"),
        ("conf", "secureClientPort=4325"),
    ]:
        with connect(4325, "admin") as connection:
            connection.sendall(word.encode())
            reply = connection.makefile().read()
        assert expected in reply, f"{word}: {reply}"


def metrics():
    found = {}
    for line in request("GET", "/metrics").read().decode().splitlines():
        if line.startswith("# TYPE "):
            labels = found.setdefault(tuple(line.split()[2:]), set())
        elif not line.startswith("#"):
            labels.update(re.findall(r'(\w+)="', line))
    if "--record" in sys.argv:
        for metric, labels in sorted(found.items()):
            print(*metric, *sorted(labels))
        return
    for line in Path(__file__).with_name("keys_over_http_metrics.txt").read_text().splitlines():
        name, kind, *labels = line.split()
        assert (name, kind) in found and found[name, kind] >= set(labels), line


def main():
    ports = {"ElectionAddr": 4321, "MessageAddr": 4322, "RequestAddr": 4323}
    files = {"Ca": "ca.crt", "Cert": "node.crt", "Key": "node.key"}
    config = {
        "Host": {name: f"{HOST}:{port}" for name, port in ports.items()},
        "Peer": [],
        "DataDir": "data",
        "AdminAddr": f"{HOST}:4324",
        "AdminKeyApi": True,
        "AdminHostNames": ["zk.example.com"],
        "Tls": {name: f"{CERTS}/node-localhost/{file}" for name, file in files.items()},
        "ZooKeeper": {"Tls": {"Addr": f"{HOST}:4325"}},
        "Limits": {"FreeBytes": 0},
    }
    Path("node.json").write_text(json.dumps(config))
    command = ["zabkeeper", "server", "--supervised", "--config", "node.json"]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as node:
        assert node.stdout.readline().startswith(b"ready ")
        zabkeeper("set", "ready", "yes")
        for check in (keys, transactions, watches, sessions, roles, words, metrics):
            check()
        node.stdin.close()
        assert node.wait(60) == 0


main()
