"""Routes, ports and metrics for operators.

Runs in the environment that lib.sh describes. Later releases may add fields, metrics
and labels. With --record, prints the content of routes_metrics.txt.
"""

import http.client
import json
import os
import re
import socket
import subprocess
import sys
import time
from pathlib import Path

HOST = os.environ["HOST"]
RECORDED = Path(__file__).parent.parent / "0.4.0"
ADMIN, ZOOKEEPER, ADMIN_SERVER, ZOOKEEPER_METRICS = 4324, 4325, 4326, 4327
# Creates /a, /a/b, /a-b and /t, as `zabkeeper undelete` asks for it.
UNDELETE = bytes.fromhex(
    "010e040161070101017617011f020a616c6963653a68617368000106616e796f6e65ac0202000361"
    "2f62070101017617011f020a616c6963653a68617368000106616e796f6e65ac02020103612d6207"
    "0101017617011f020a616c6963653a68617368000106616e796f6e65ac0202020174070101017617"
    "011f020a616c6963653a68617368000106616e796f6e65ac020203e807"
)


def command(*arguments):
    return ["zabkeeper", *arguments, f"--endpoints={HOST}:4323", "--timeout=60s"]


def request(method, path, status=200, body=None, headers=None, port=ADMIN):
    connection = http.client.HTTPConnection(HOST, port, timeout=60)
    connection.request(method, path, body, headers or {})
    response = connection.getresponse()
    text = response.read().decode()
    assert response.status == status, f"{method} {path}: {response.status} {text}"
    return text


def api(*arguments, **options):
    return json.loads(request(*arguments, **options))


def names(path):
    return [entry["key"] for entry in api("GET", path)["keys"]]


def listings():
    assert api("GET", "/v1/kv/late?list&values", 403)["code"] == "permission_denied"
    entries = api("GET", "/v1/kv/late?list&values&partial")["keys"]
    assert "/late/acl" in [it["key"] for it in entries if it.get("protected")]
    for name in ("Color", "size", "config"):
        api("PUT", f"/v1/kv/app/{name}", 201, "v")
    assert names("/v1/kv/app?list&contains=co") == ["/app/Color", "/app/config"]
    assert api("GET", "/v1/kv/app?list&contains=co&limit=1")["matches"] == 2
    for order, first in [
        ("name", "Color"),
        ("-name", "size"),
        ("created", "Color"),
        ("-created", "config"),
    ]:
        assert names(f"/v1/kv/app?list&order={order}")[0] == f"/app/{first}", order


def acls_and_conditions():
    reply = api("GET", "/v1/kv/app/size?acl")
    [entry] = reply["acl"]
    assert "{scheme}:{id}:{permissions}".format(**entry) == "world:anyone:cdrwa"
    modified = api("GET", "/v1/kv/app/size?meta")["modified"]
    assert reply["revision"] >= modified
    for tags, status in [(f'W/"{modified}"', 412), (f'"1", "{modified}"', 200)]:
        api("PUT", "/v1/kv/app/size", status, "w", {"If-Match": tags})
    api("DELETE", "/v1/kv/missing", 404, headers={"If-Match": '"1"'})


def undelete():
    token = {"Authorization": "Bearer secret"}
    api("POST", "/v1/undelete", 401, UNDELETE)
    api("POST", "/v1/undelete", 400, b"no command", token)
    reply = api("POST", "/v1/undelete", 200, UNDELETE, token)
    assert reply["skipped"] == [] and reply["revision"] > 0, reply
    assert {"/a", "/a-b"} <= set(names("/v1/kv/?list&partial"))
    skipped = api("POST", "/v1/undelete", 200, UNDELETE, token)["skipped"][0]
    assert skipped["index"] == 0 and skipped["reason"], skipped


def clients():
    lock = command("lock", "job", "--session=60s")
    lock += ["--", "sh", "-c", "echo held; exec cat"]
    with subprocess.Popen(lock, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as job:
        assert job.stdout.readline() == b"held\n"
        reply = api("GET", "/v1/sessions")
        [session] = [it for it in reply["sessions"] if it["owned"] == ["/job"]]
        assert session["client"].keys() >= {"address", "node", "user", "logins"}
        assert reply["warnings"] == [], reply

        token = {"Authorization": "Bearer secret"}
        api("GET", "/v1/top?seconds=0", 400, headers=token)
        top = api("GET", "/v1/top?seconds=1&depth=1", headers=token)
        assert (top["node"], top["members"]) == ("n1", ["n1"]) and top["duration_ms"]
        [client] = [it for it in top["clients"] if it["session"] == session["session"]]
        assert client["protocol"] == "native" and client.keys() >= {
            *("address", "port", "user", "connections", "watches", "reads", "writes"),
            *("bytes_in", "bytes_out", "prefixes"),
        }, client


def probes():
    reply = api("GET", "/commands/ruok", port=ADMIN_SERVER)
    assert (reply["command"], reply["error"]) == ("ruok", None), reply
    for name in ("monitor", "mntr"):
        reply = api("GET", f"/commands/{name}", port=ADMIN_SERVER)
        assert reply["error"] is None and reply["server_state"] and reply["znode_count"]
    assert api("GET", "/commands/unknown", port=ADMIN_SERVER)["error"]
    with socket.create_connection((HOST, ZOOKEEPER), timeout=60) as connection:
        connection.sendall(b"conf")
        assert f"clientPort={ZOOKEEPER}" in connection.makefile().read()


def metrics():
    # Some metrics are absent until the node has recorded something.
    for name in ("zabkeeper_history_oldest_seconds", "zabkeeper_history_lag_entries"):
        while name not in request("GET", "/metrics"):
            time.sleep(0.05)
    found = {}
    for port in (ADMIN, ZOOKEEPER_METRICS):
        for line in request("GET", "/metrics", port=port).splitlines():
            if line.startswith("# TYPE "):
                labels = found.setdefault(tuple(line.split()[2:]), set())
            elif not line.startswith("#"):
                labels.update(re.findall(r'(\w+)="', line))
    if "--record" in sys.argv:
        for metric, labels in sorted(found.items()):
            print(*metric, *sorted(labels))
        return
    for line in Path(__file__).with_name("routes_metrics.txt").read_text().splitlines():
        name, kind, *labels = line.split()
        assert (name, kind) in found and found[name, kind] >= set(labels), line


def main():
    ports = {"ElectionAddr": 4321, "MessageAddr": 4322, "RequestAddr": 4323}
    config = {
        "Host": {name: f"{HOST}:{port}" for name, port in ports.items()},
        "Peer": [],
        "DataDir": "data",
        "AdminAddr": f"{HOST}:{ADMIN}",
        "AdminKeyApi": True,
        "AdminTokenFile": "token",
        "History": {},
        "ZooKeeperAddr": f"{HOST}:{ZOOKEEPER}",
        "ZooKeeper": {
            "AdminServerAddr": f"{HOST}:{ADMIN_SERVER}",
            "AdminServerPath": "/commands",
            "MetricsAddr": f"{HOST}:{ZOOKEEPER_METRICS}",
            "SessionPasswords": "random",
            "SkipAcl": False,
            "SuperUsers": ["sasl:root"],
        },
        "Limits": {"FreeBytes": 0},
    }
    Path("token").write_text("secret")
    Path("node.json").write_text(json.dumps(config))
    restore = ["zabkeeper", "restore", RECORDED / "converted.zkb", "--config=node.json"]
    subprocess.run(restore, check=True, stdout=subprocess.DEVNULL)
    server = ["zabkeeper", "server", "--supervised", "--config=node.json"]
    with subprocess.Popen(
        server, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as node:
        assert node.stdout.readline().startswith(b"ready ")
        subprocess.run(command("set", "ready", "yes"), check=True)
        raise_level = command("upgrade", "--raise")
        subprocess.run(raise_level, check=True, stdout=subprocess.DEVNULL)
        for check in (
            listings,
            acls_and_conditions,
            undelete,
            clients,
            probes,
            metrics,
        ):
            check()
        node.stdin.close()
        assert node.wait(60) == 0


main()
