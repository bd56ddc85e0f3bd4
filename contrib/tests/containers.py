"""The procedures of docs/containers.md. They share ports, so they run in turn."""

import json
from functools import partial

from harness import Shell, Writer, manual

page = partial(manual, "containers.md")
HOSTS = "127.0.0.1:2181,127.0.0.1:2182,127.0.0.1:2183"


def single_nodes() -> None:
    shell = Shell("docker", "docker", "git() { echo 0123456789; }")
    ports = {"ElectionAddr": 5001, "MessageAddr": 5002, "RequestAddr": 5003}
    host = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    shell.run(f"echo '{json.dumps({'Host': host, 'Peer': []})}' >zabkeeper.json")
    shell.run(*page("Building the image"), *page("One node on each machine"))
    shell.run("zabkeeper set answer 42 --endpoints 127.0.0.1:5003 --timeout 1m")
    *start, status = page("Replacing the `zookeeper` image")
    shell.run(*start)
    shell.wait_until(status)
    shell.run("docker rm --force --volumes zabkeeper zookeeper")
    shell.log("both images run")


def three_nodes() -> None:
    shell = Shell("compose", "docker", "cd contrib")
    shell.run(*page("Three nodes with Compose"))
    assert shell.run("zabkeeper get answer") == "42\n"
    writer = Writer(shell, "docker", HOSTS)
    with writer.step("a lost volume"):
        commands = page("Replacing a lost volume")
        shell.run(*commands[:2], "docker compose up --detach node1")
        shell.wait_for_log("docker compose logs node1", "not restarting")
        shell.run(*commands)
        shell.wait_for_voters("docker compose exec node2 zabkeeper", 3)
    with writer.step("a stop and a start", keeps_session=False):
        shell.run(*page("Stopping"), *page("Three nodes with Compose"))
    writer.stop()
    shell.run("docker compose down --volumes")


def switch() -> None:
    """Like the example of the official image, the file has no named volumes."""
    shell = Shell("compose", "docker", "mkdir -p /tmp/zoo && cd /tmp/zoo")
    servers = " ".join(f"server.{id}=zoo{id}:2888:3888;2181" for id in (1, 2, 3))

    def use(image: str) -> None:
        services = {
            f"zoo{id}": {
                "image": image,
                "restart": "always",
                "hostname": f"zoo{id}",
                "ports": [f"218{id}:2181"],
                "environment": {"ZOO_MY_ID": id, "ZOO_SERVERS": servers},
            }
            for id in (1, 2, 3)
        }
        shell.run(f"echo '{json.dumps({'services': services})}' >compose.yaml", *start)
        name = "zabkeeper\n" if "zabkeeper" in image else "java\n"
        assert shell.run("docker compose exec zoo1 cat /proc/1/comm") == name

    check, *start = page("Switching an ensemble")
    use("zookeeper:3.9")
    writer = Writer(shell, "docker", HOSTS)
    assert shell.run(check).count("no obstacles on this server\n") == 3
    with writer.step("the switch"):
        use("zabkeeper-zookeeper")
    with writer.step("the way back", keeps_session=False):
        shell.run(*page("Going back"))
        use("zookeeper:3.9")
    writer.stop()
    shell.run("docker compose down --volumes")


def docker() -> None:
    single_nodes()
    three_nodes()
    switch()
