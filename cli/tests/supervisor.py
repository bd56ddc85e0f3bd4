#!/usr/bin/env python3
"""An example of a cluster manager, which is also a test. It starts each node with a pipe as its standard
input, and closes the pipe to stop the node. Through the admin port, it adds, replaces and removes nodes.

Usage: supervisor.py PATH_TO_ZABKEEPER [CERTS]

CERTS is the directory `certs` of `zabkeeper certs`, with certificates for a node at 127.0.0.1 (in `node`) and for
`admin`. With it, the nodes require TLS, and access control is on.
"""

import json
import os
import random
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

from openapi import Description

PROGRAM = sys.argv[1]
CERTS = os.path.abspath(sys.argv[2]) if len(sys.argv) > 2 else None
SCHEME = "https" if CERTS else "http"
TLS_CONTEXT = ssl.create_default_context(cafile=f"{CERTS}/node/ca.crt") if CERTS else None
TOKEN = "a-token-for-this-test"
# Time limit for each step in seconds, which is long enough for slow machines.
LONG = 60
# The OpenAPI description of the admin port, which all answers must match. It is loaded from the first node.
description = None


def free_port():
    """Returns a port that is free for TCP and UDP, and that the system gives to nobody else for a minute."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket(type=socket.SOCK_DGRAM) as datagrams:
            address = listener.getsockname()
            try:
                datagrams.bind(address)
            except OSError:
                continue
            # The side that closes first keeps its port in TIME_WAIT, in which only SO_REUSEADDR can bind it.
            with socket.create_connection(address):
                listener.accept()[0].close()
            return address[1]


class Node:
    """A supervised node process."""

    def __init__(self, directory, number):
        self.name = f"node {number}"
        self.ports = [free_port() for _ in range(4)]
        self.directory = os.path.join(directory, str(number))
        os.mkdir(self.directory)
        self.token = os.path.join(self.directory, "token")
        with open(self.token, "w") as file:
            file.write(TOKEN + "\n")
        self.process = None

    def host(self):
        names = ["ElectionAddr", "MessageAddr", "RequestAddr"]
        return {name: f"127.0.0.1:{port}" for name, port in zip(names, self.ports)}

    @property
    def client_address(self):
        return self.host()["RequestAddr"]

    def start(self, **members):
        """Starts the process. `members` contains the setting `Peer` or `Join` of the configuration file."""
        config = os.path.join(self.directory, "zabkeeper.json")
        if CERTS:
            members["Tls"] = {"Ca": f"{CERTS}/node/ca.crt", "Cert": f"{CERTS}/node/node.crt",
                              "Key": f"{CERTS}/node/node.key"}
        with open(config, "w") as file:
            json.dump({"Host": self.host(), "DataDir": "data", "AdminAddr": str(self.ports[3]),
                       "AdminTokenFile": "token", **members}, file)
        self.process = subprocess.Popen(
            [PROGRAM, "server", "--supervised", "--config", config],
            stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
            stderr=open(os.path.join(self.directory, "log"), "a"))

    def stop(self):
        """Stops the node by closing its standard input, and returns the exit code."""
        self.process.stdin.close()
        return self.process.wait(LONG)

    def call(self, method, path, body=None, timeout=LONG):
        """Sends a request to the admin port. Returns the HTTP status and the decoded answer."""
        status, answer = self.request(method, path, body, timeout)
        if description:
            description.check(method, path, status, answer)
        return status, answer

    def request(self, method, path, body, timeout):
        request = urllib.request.Request(
            f"{SCHEME}://127.0.0.1:{self.ports[3]}{path}", method=method,
            data=body if body is None or isinstance(body, bytes) else json.dumps(body).encode(),
            headers={"Authorization": f"Bearer {TOKEN}"})
        try:
            with urllib.request.urlopen(request, timeout=timeout, context=TLS_CONTEXT) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            return error.code, json.load(error)

    def metrics(self):
        request = urllib.request.Request(
            f"{SCHEME}://127.0.0.1:{self.ports[3]}/metrics", headers={"Authorization": f"Bearer {TOKEN}"})
        with urllib.request.urlopen(request, timeout=LONG, context=TLS_CONTEXT) as answer:
            return answer.read().decode()

    def get(self, path):
        status, answer = self.call("GET", path)
        assert status == 200, (path, status, answer)
        return answer


def eventually(what, done):
    end = time.monotonic() + LONG
    while time.monotonic() < end:
        try:
            result = done()
            if result:
                return result
        except OSError:
            pass
        time.sleep(0.05)
    raise AssertionError(f"in vain waited until {what}")


def ready(node):
    return node.get("/v1/health")["ready"]


def members(node):
    return {it["request"]: it["node"] for it in node.get("/v1/topology")["members"]}


def begin(node, **change):
    """Starts a change of the ensemble's members, and returns the id of the change."""
    wanted = {"id": random.randrange(1, 2**53), "base_rev": node.get("/v1/topology")["rev"], **change}

    def accepted():
        status, answer = node.call("POST", "/v1/changes", wanted)
        # Status 503: right after a failure, there may be no leader yet. Repeating the request is safe, because
        # its id stays the same.
        assert status in (200, 503), (status, answer)
        return status == 200

    eventually("the change is accepted", accepted)
    return wanted["id"]


def outcome(node, task):
    """Waits until a task ends, and returns its final state."""
    end = time.monotonic() + LONG
    rev = ""
    while time.monotonic() < end:
        status, answer = node.call("GET", f"/v1/tasks?rev={rev}&wait=5")
        if status != 200:
            time.sleep(0.1)
            continue
        rev = answer["rev"]
        states = {it["id"]: it["state"] for it in answer["tasks"]}
        if states.get(task, "running") != "running":
            return states[task]
    raise AssertionError(f"task {task} does not end")


def run(directory):
    first = [Node(directory, number) for number in (1, 2, 3)]
    peers = [{name: address for name, address in node.host().items()} for node in first]
    for node in first:
        node.start(Peer=peers)
    one, two, three = first
    for node in first:
        eventually(f"{node.name} is ready", lambda: ready(node))
    if CERTS:
        subprocess.run([PROGRAM, "access", "on", "--tls", f"{CERTS}/admin", "--endpoints", one.client_address],
                       check=True)
        print("turned access control on")
    global description
    description = Description(one.get("/v1/openapi.json"))
    assert one.get("/v1/status")["leader"] and one.get("/v1/history")["log"]
    print("formed an ensemble of three")

    def join(number):
        node = Node(directory, number)
        node.start(Join=[one.client_address])
        eventually(f"{node.name} answers", lambda: node.get("/v1/health")["live"])
        assert "\nzabkeeper_serving 0\n" in node.metrics(), "a node that waits to be added serves nobody"
        return node

    # Add a node. First check that a dry run changes nothing.
    four = join(4)
    keep = [*members(one).values(), four.client_address]
    rev = one.get("/v1/topology")["rev"]
    status, trial = one.call("POST", "/v1/changes", {"id": 7, "base_rev": rev, "keep": keep, "dry_run": True})
    assert status == 200 and len(trial["members"]) == 4, trial
    assert one.get("/v1/topology")["rev"] == rev
    task = begin(one, keep=keep)
    assert outcome(one, task) == "done"
    eventually("the new node is ready", lambda: ready(four))
    status, again = one.call("POST", "/v1/changes", {"id": task, "base_rev": rev, "keep": keep})
    assert status == 200 and again["task"]["state"] == "done", again
    status, stale = one.call("POST", "/v1/changes", {"id": 8, "base_rev": rev, "keep": keep})
    assert status == 409 and stale["code"] == "stale", stale
    assert one.request("POST", "/v2/changes", {}, LONG)[0] == 404
    print("added a node")

    # Replace a node. The process of the old node must end by itself.
    five = join(5)
    old = members(one)[three.client_address]
    keep = [node for node in members(one).values() if node != old]
    assert outcome(one, begin(one, keep=[*keep, five.client_address], eject=[old])) == "done"
    assert three.process.wait(LONG) == 8, "the exit code of a removed node"
    eventually("the new node is ready", lambda: ready(five))
    print("replaced a node")

    # Remove a node that has failed.
    four.process.kill()
    four.process.wait(LONG)
    gone = members(one)[four.client_address]
    keep = [node for node in members(one).values() if node != gone]
    assert outcome(one, begin(one, kind="failover", keep=keep, eject=[gone])) == "done"
    assert len(members(one)) == 3
    print("failed over")

    # Cancel the addition of a node. The new node is killed, so that the change cannot complete. If the change has
    # completed before that, remove the node and try again.
    for number in range(6, 16):
        late = join(number)
        task = begin(one, keep=[*keep, late.client_address])
        late.process.kill()
        late.process.wait(LONG)
        status, _ = one.call("DELETE", f"/v1/tasks/{task}")
        state = outcome(one, task)
        assert (status, state) in [(200, "cancelled"), (409, "done")], (status, state)
        if state == "cancelled":
            break
        gone = members(one)[late.client_address]
        assert outcome(one, begin(one, kind="failover", keep=keep, eject=[gone])) == "done"
    assert state == "cancelled" and sorted(members(one).values()) == sorted(keep)
    # Without an answer, a manager repeats the request.
    status, again = one.call("DELETE", f"/v1/tasks/{task}")
    assert status == 200 and again["task"]["state"] == "cancelled", again
    print("cancelled a change")

    # The routes for incidents must match their description too. This command names the missing key `x`.
    status, answer = one.call("POST", "/v1/undelete", b"\x01\x0e\x01\x01x\x00\x03")
    assert status == 200 and len(answer["skipped"]) == 1, answer
    one.get("/v1/top?seconds=1")

    # Check which nodes the admin port considers safe to stop. Then stop all nodes.
    names = members(one)
    both = f"{names[two.client_address]},{names[five.client_address]}"
    assert not one.get(f"/v1/safe-to-stop?nodes={both}")["safe"]
    safe = lambda: one.get(f"/v1/safe-to-stop?nodes={names[five.client_address]}")["safe"]
    eventually("a node may stop", safe)
    for node in (five, two, one):
        assert node.stop() == 0
    assert not description.unseen(), description.unseen()
    print("stopped all nodes")


with tempfile.TemporaryDirectory() as directory:
    try:
        run(directory)
    except BaseException:
        for name in sorted(os.listdir(directory)):
            print(f"--- log of node {name}", file=sys.stderr)
            with open(os.path.join(directory, name, "log")) as log:
                print(log.read()[-3000:], file=sys.stderr)
        raise
