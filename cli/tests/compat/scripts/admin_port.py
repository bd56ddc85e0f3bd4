"""The admin port, as cluster managers and Prometheus use it.

Runs in the environment that lib.sh describes. On the address HOST, the ports 4321 to 4334 are free.
Later releases may add fields, metrics and labels. With --record, prints the content of admin_port_metrics.txt.
"""

import http.client
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

HOST = os.environ["HOST"]
FIRST, SECOND = 4324, 4334
TOKEN = {"Authorization": "Bearer secret"}
NULL = type(None)

MEMBER = {"node": str, "role": str, "target_role": (str, NULL), "election": str, "message": str, "request": str,
          "incarnation": (str, NULL)}
TASK = {"id": int, "state": str, "stage": (str, NULL), "waiting_for": (list, NULL)}
NODE = {"node": str, "address": str, "reached": bool, "role": str, "serving": bool, "epoch": int,
        "accepted_epoch": int, "round": int, "base": str, "last": str, "durable": str, "committed": str,
        "applied": str, "revision": int, "digest": str, "lag": (int, NULL), "same": (bool, NULL), "log_bytes": int,
        "waiting": int, "incarnation": str, "cluster": str, "age_ms": (int, NULL), "longest_turn_ms": int,
        "strays": list, "obstacles": list}
RATE = {"per_second": (int, float), "p99_ms": (int, float, NULL)}
TOPOLOGY = {"rev": str, "cluster": str, "feature_level": int, "confirmed": bool, "members": [MEMBER]}
HISTORY = {"node": str, "samples": [{"at_ms": int, "reads": RATE, "writes": RATE}],
           "log": [{"at_ms": int, "level": str, "text": str}]}


def request(method, path, body=None, headers=None, port=FIRST):
    connection = http.client.HTTPConnection(HOST, port, timeout=30)
    try:
        connection.request(method, path, body and json.dumps(body), headers or {})
        response = connection.getresponse()
        return response.status, response.getheader("Content-Type", ""), response.read()
    finally:
        connection.close()


def check(value, shape, place):
    """A shape is a dictionary of shapes, a list with the shape of all items, types, or an exact value."""
    if isinstance(shape, dict):
        for name, inner in shape.items():
            assert name in value, f"{place} lacks {name}: {value}"
            check(value[name], inner, f"{place}.{name}")
    elif isinstance(shape, list):
        assert isinstance(value, list) and value, f"{place} has no items"
        for item in value:
            check(item, shape[0], f"{place}[]")
    elif isinstance(shape, (type, tuple)):
        assert isinstance(value, shape), f"{place} is {value!r}"
    else:
        assert value == shape, f"{place} is {value!r}, not {shape!r}"


def api(method, path, shape, status=200, **options):
    answered, kind, body = request(method, path, **options)
    assert (answered, kind.split(";")[0]) == (status, "application/json"), f"{method} {path}: {answered} {body}"
    value = json.loads(body)
    check(value, shape, path)
    return value


def refused(method, path, status, code, **options):
    api(method, path, {"error": str, "code": code}, status, **options)


def until(what, condition):
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except ConnectionError:
            pass
        time.sleep(0.05)
    raise AssertionError(f"timed out waiting until {what}")


def start(name, *arguments):
    with open(f"{name}.log", "w") as log:
        command = ["zabkeeper", "server", "--supervised", *arguments]
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=log)


def change(number, keep, eject=(), **fields):
    rev = api("GET", "/v1/topology", TOPOLOGY)["rev"]
    return {"id": number, "base_rev": rev, "keep": keep, "eject": list(eject), **fields}


def task_state(number):
    tasks = api("GET", "/v1/tasks", {"rev": str, "tasks": [TASK]})["tasks"]
    return next((task["state"] for task in tasks if task["id"] == number), None)


def metrics():
    """Returns each metric as its name, its type and the names of its labels."""
    status, kind, body = request("GET", "/metrics")
    assert status == 200 and kind.startswith("text/plain"), (status, kind)
    found = {}
    for line in body.decode().splitlines():
        if line.startswith("# TYPE "):
            labels = found.setdefault(tuple(line.split()[2:]), set())
        elif not line.startswith("#"):
            labels.update(re.findall(r'(\w+)="', line))
    return found


def single_node():
    for path in ("/livez", "/readyz"):
        assert request("GET", path)[::2] == (200, b"ok\n"), path
        assert request("HEAD", path)[0] == 200, path
    status, kind, _ = request("GET", "/")
    assert status == 200 and kind.startswith("text/html"), (status, kind)
    api("GET", "/v1/openapi.json", {"openapi": str, "paths": dict})
    api("GET", "/v1/health", {"node": "n1", "role": "leading", "live": True, "ready": True, "problems": list})
    api("GET", "/v1/status", {"leader": "n1", "nodes": [NODE]}, headers=TOKEN)
    rev = api("GET", "/v1/topology", {**TOPOLOGY, "confirmed": True})["rev"]
    api("GET", f"/v1/topology?rev={rev}&wait=0", {"rev": rev})
    api("GET", "/v1/topology?rev=0.0&wait=30", {"rev": rev})
    api("GET", "/v1/tasks?rev=none&wait=30", {"rev": str, "tasks": list})
    api("GET", "/v1/safe-to-stop?nodes=n1", {"safe": False, "reason": str})
    status, kind, backup = request("GET", "/v1/backup", headers=TOKEN)
    assert (status, kind) == (200, "application/octet-stream"), (status, kind)
    Path("saved.zkb").write_bytes(backup)
    subprocess.run(["zabkeeper", "inspect", "saved.zkb"], check=True, stdout=subprocess.DEVNULL)

    refused("GET", "/v1/nothing", 404, "not_found")
    refused("POST", "/v1/status", 405, "wrong_method")
    refused("GET", "/v1/safe-to-stop", 400, "invalid")
    refused("GET", "/v1/topology?wait=soon", 400, "invalid")
    refused("GET", "/v1/backup", 401, "forbidden")
    refused("POST", "/v1/changes", 401, "forbidden", body=change(1, ["n1"]))
    refused("POST", "/v1/changes", 400, "invalid", body={"id": 1}, headers=TOKEN)
    refused("DELETE", "/v1/tasks/99", 404, "not_found", headers=TOKEN)


def changes(second):
    until("the new node runs", lambda: request("GET", "/livez", port=SECOND)[0] == 200)
    assert request("GET", "/readyz", port=SECOND)[0] == 503
    add = change(2**53, ["n1", f"{HOST}:4333"], kind="rebalance")
    refused("POST", "/v1/changes", 409, "stale", body={**add, "base_rev": "99.99"}, headers=TOKEN)
    api("POST", "/v1/changes", {"members": [MEMBER]}, body={**add, "dry_run": True}, headers=TOKEN)
    api("POST", "/v1/changes", {"task": {**TASK, "id": 2**53}}, body=add, headers=TOKEN)
    until("the node is added", lambda: task_state(2**53) == "done")
    api("POST", "/v1/changes", {"task": {"state": "done"}}, body=add, headers=TOKEN)
    refused("DELETE", f"/v1/tasks/{2**53}", 409, "refused", headers=TOKEN)
    until("the new node serves", lambda: request("GET", "/readyz", port=SECOND)[0] == 200)
    refused("POST", "/v1/changes", 403, "forbidden", body=add, headers=TOKEN, port=SECOND)
    own_token = {"Authorization": "Bearer " + Path("second/undelete-token").read_text().strip()}
    api("GET", "/v1/status", {"leader": "n1", "nodes": [NODE]}, headers=own_token, port=SECOND)

    subprocess.run(["zabkeeper", "set", "key", "value", "--endpoints", f"{HOST}:4323"], check=True)
    found = metrics()
    if "--record" in sys.argv:
        for metric, labels in sorted(found.items()):
            print(*metric, *sorted(labels))
    else:
        for line in Path(__file__).with_name("admin_port_metrics.txt").read_text().splitlines():
            name, kind, *labels = line.split()
            assert (name, kind) in found and found[name, kind] >= set(labels), f"no metric {line}"

    subprocess.run(["zabkeeper", "member", "demote", "n2", "--endpoints", f"{HOST}:4323"], check=True,
                   capture_output=True)
    until("a learner may stop", lambda: api("GET", "/v1/safe-to-stop?nodes=n2", {"reason": (str, NULL)})["safe"])
    api("POST", "/v1/changes", {"task": TASK}, body=change(2, ["n1"], ["n2"], kind="failover"), headers=TOKEN)
    until("the node is removed", lambda: task_state(2) == "done")
    assert second.wait(30) == 8


def cancellation(third):
    """A learner that is down keeps its promotion running."""
    until("the learner serves", lambda: request("GET", "/readyz", port=SECOND)[0] == 200)
    third.kill()
    until("the leader misses the learner", lambda:
          not api("GET", "/v1/status", {"nodes": list})["nodes"][-1]["reached"])
    command = ["zabkeeper", "member", "promote", "n3", "--change-id", "3", "--endpoints", f"{HOST}:4323"]
    promotion = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    until("the change runs", lambda: task_state(3) == "running")
    promotion.kill()
    promotion.wait()
    refused("POST", "/v1/changes", 409, "running", body=change(4, ["n1"], ["n3"]), headers=TOKEN)
    api("DELETE", "/v1/tasks/3", {"task": (dict, NULL)}, headers=TOKEN)
    until("the change is cancelled", lambda: task_state(3) == "cancelled")


def main():
    Path("token").write_text("secret\n")
    host = {"ElectionAddr": f"{HOST}:4321", "MessageAddr": f"{HOST}:4322", "RequestAddr": f"{HOST}:4323"}
    config = {"Host": host, "Peer": [], "DataDir": "first", "AdminAddr": f"{HOST}:{FIRST}",
              "AdminTokenFile": "token", "Limits": {"FreeBytes": 0}}
    Path("first.json").write_text(json.dumps(config))
    join = ["--join", f"{HOST}:4323", "--address", f"{HOST}:4333", "--admin-addr", f"{HOST}:{SECOND}"]
    nodes = [start("first", "--config", "first.json")]
    try:
        until("the node serves", lambda: request("GET", "/readyz")[0] == 200)
        single_node()
        nodes.append(start("second", *join, "--data-dir", "second"))
        changes(nodes[1])
        nodes.append(start("third", *join, "--data-dir", "third", "--learner"))
        cancellation(nodes[2])
        until("there is a sample", lambda: api("GET", "/v1/history", {"samples": list})["samples"])
        api("GET", "/v1/history", HISTORY)
        nodes[0].stdin.close()
        assert nodes[0].wait(30) == 0
    finally:
        for node in nodes:
            node.kill()
            node.wait()


main()
