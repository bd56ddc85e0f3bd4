"""The list of suites."""

import sys
from dataclasses import dataclass, replace
from pathlib import Path

from harness import network, packages
from harness.credentials import SASL_PASSWORDS, NodeSecurity
from harness.deployment import VERSIONS
from harness.ensemble import ZooKeeper
from harness.packages import Package

FOLDER = Path(__file__).resolve().parent.parent
CHECKER_TARGET = FOLDER.parent / "target/linearizability"
ENSEMBLE_SIZE = 3
JRE = "default-jre-headless"
JDK = "default-jdk-headless"
CURATOR = (JDK, "libcurator-recipes-java")


@dataclass(frozen=True)
class Suite:
    """A command that tests an ensemble of its own.

    It exits with 0 if all checks pass, 1 after a difference, and 2 if it cannot run.
    Its last line of output is a summary. The argument {endpoints} stands for the
    ensemble, and {reference} for a single ZooKeeper server that is started for it.
    A command with the argument {zabkeeper}, the program, starts its servers itself.
    """

    name: str
    command: tuple[str, ...]
    cached_packages: tuple[Package, ...] = ()
    debian_packages: tuple[str, ...] = ()
    # Whether the command gets SERVER_CTL.
    stops_nodes: bool = False
    # Whether the ensemble begins as ZooKeeper, and the command gets MOVE_CTL.
    moves: bool = False
    timeout_seconds: int = 1800
    # Further arguments, and the number of nodes, if the ensemble is ZooKeeper.
    reference_arguments: tuple[str, ...] = ()
    reference_size: int = ENSEMBLE_SIZE
    # For each node. With TLS, the command gets TLS_ENDPOINTS and AUTHORITY_DIR.
    security: tuple[NodeSecurity, ...] = ()
    # Builds a program for the suite, while the network can still be reached.
    build_command: tuple[str, ...] = ()

    @property
    def needs_zabkeeper(self) -> bool:
        # With reference arguments, such a command starts ZooKeeper instead.
        starts_servers = "{zabkeeper}" in self.command
        return self.moves or (starts_servers and not self.reference_arguments)


def module(name: str, *arguments: str) -> tuple[str, ...]:
    return (sys.executable, "-m", name, "{endpoints}", *arguments)


def differential(name: str, *arguments: str) -> Suite:
    script = str(FOLDER / "protocol/differential.py")
    servers = ("--reference", "{reference}", "--subject", "{endpoints}")
    command = (sys.executable, script, *servers, *arguments)
    return Suite(name, command, reference_arguments=("--exact",), reference_size=1)


def application(
    name: str, cached: tuple[Package, ...], debian: tuple[str, ...]
) -> list[Suite]:
    """The scenario on a healthy ensemble, and with the leader stopped in mid-run."""
    command = ("bash", str(FOLDER / f"apps/{name}.sh"), "{endpoints}")
    steady = Suite(f"{name}/steady", command, cached, (*debian, "curl", "jq"))
    return [steady, replace(steady, name=f"{name}/failover", stops_nodes=True)]


def with_sasl(steady: Suite) -> Suite:
    """The application's scenario, with a user and a password as further arguments."""
    return replace(
        steady,
        name=steady.name.replace("/steady", "/sasl"),
        command=(*steady.command, "alice", SASL_PASSWORDS["alice"]),
        security=(NodeSecurity(has_sasl_users=True),) * ENSEMBLE_SIZE,
    )


def without_java(suite: Suite, name: str) -> Suite:
    return replace(
        suite,
        name=name,
        command=(*suite.command, "--quick"),
        cached_packages=(packages.KAZOO,),
        debian_packages=(),
    )


def moving(name: str) -> Suite:
    """The application's scenario, with a move from ZooKeeper in mid-run."""
    steady = next(it for it in APPLICATION_SUITES if it.name == f"{name}/steady")
    return replace(steady, name=f"{name}/move", moves=True)


def migration(name: str, script: str, *arguments: str) -> Suite:
    command = (sys.executable, "-m", f"migration.{script}", "{zabkeeper}", *arguments)
    debian = (*ZooKeeper.DEBIAN_PACKAGES, "openssl")
    return Suite(name, command, (packages.KAZOO,), debian)


def kerberos(name: str, script: str) -> Suite:
    kdc = ("krb5-kdc", "krb5-admin-server")
    return Suite(
        f"kerberos/{name}",
        (sys.executable, "-m", f"security.{script}", "{zabkeeper}"),
        (packages.KAZOO, packages.KERBEROS, packages.SOLR9),
        (*kdc, JDK, "libzookeeper-java", "libkrb5-dev", "gcc", "libc6-dev"),
    )


def drop_in(name: str, script: str, version: str, *arguments: str) -> Suite:
    """A suite with hosts of its own, and this version of ZooKeeper."""
    command = (sys.executable, "-m", f"drop_in.{script}", "{zabkeeper}", version)
    cached = (
        (packages.KAZOO,) if version == "3.8.0" else (packages.KAZOO, packages.SOLR9)
    )
    debian = (*ZooKeeper.DEBIAN_PACKAGES, *network.DEBIAN_PACKAGES, "curl", "openssl")
    return Suite(name, (*network.UNSHARE, *command, *arguments), cached, debian)


def key_stores(kind: str, version: str) -> Suite:
    suite = drop_in(f"drop-in/{kind}", "key_stores", version, kind)
    return replace(suite, debian_packages=(*suite.debian_packages, JDK))


def read_only(name: str, version: str) -> Suite:
    suite = drop_in(name, "read_only", version)
    return replace(suite, debian_packages=(*suite.debian_packages, JDK))


def chaos(name: str) -> Suite:
    command = (*network.UNSHARE, sys.executable, "-m", "chaos", "{zabkeeper}", name)
    return Suite(f"chaos/{name}", command, (packages.KAZOO,), network.DEBIAN_PACKAGES)


def linearizability(name: str) -> Suite:
    command = (sys.executable, "-m", "linearizability", "{zabkeeper}", name)
    manifest = FOLDER / "linearizability/checker/Cargo.toml"
    build = (f"--manifest-path={manifest}", f"--target-dir={CHECKER_TARGET}")
    return Suite(
        f"linearizability/{name}",
        (*network.UNSHARE, *command),
        (packages.KAZOO,),
        (*network.DEBIAN_PACKAGES, JDK, "libzookeeper-java", "gcc", "libc6-dev"),
        build_command=("cargo", "build", "--locked", *build),
    )


def with_size(suite: Suite, seed: int, faults: int, operations: int) -> Suite:
    """Changes only the suites of `linearizability`."""
    if suite not in LINEARIZABILITY_SUITES:
        return suite
    options = (f"--seed={seed}", f"--faults={faults}", f"--operations={operations}")
    return replace(
        suite,
        command=(*suite.command, *options),
        timeout_seconds=suite.timeout_seconds + 30 * faults + operations // 100,
    )


def soak(minutes: int, results: Path, rate: int | None) -> Suite:
    script = (sys.executable, "-m", "soak.run", "{zabkeeper}")
    suite = Suite(
        "soak",
        (*network.UNSHARE, *script, str(minutes), str(results)),
        (packages.KAZOO,),
        (*network.DEBIAN_PACKAGES, "openssl", "gcc", "libc6-dev"),
        timeout_seconds=60 * minutes + Suite.timeout_seconds,
    )
    if rate is None:
        return suite
    return replace(
        suite,
        command=(*suite.command, f"--rate={rate}"),
        debian_packages=(*suite.debian_packages, JDK, "libzookeeper-java"),
    )


def upstream(classes: str, jobs: int) -> Suite:
    script = (sys.executable, "-m", "upstream", "{zabkeeper}")
    libraries = """libzookeeper-java libmockito-java libassertj-core-java libguava-java
        libjavassist-java libcommons-math-java libcommons-collections4-java
        libjackson2-dataformat-yaml libbcpkix-java libjline2-java"""
    return Suite(
        "upstream",
        (*script, f"--classes={classes}", f"--jobs={jobs}"),
        (packages.UPSTREAM,),
        (JDK, "ecj", "junit5", "iproute2", "xz-utils", *libraries.split()),
        timeout_seconds=6 * 3600,
        reference_arguments=("--reference",),
    )


def with_packages_of(other: Suite, suite: Suite) -> Suite:
    return replace(
        suite,
        cached_packages=suite.cached_packages + other.cached_packages,
        debian_packages=suite.debian_packages + other.debian_packages,
    )


KAZOO = Suite(
    "kazoo",
    module("clients.kazoo_suite"),
    (packages.KAZOO,),
    stops_nodes=True,
    reference_arguments=("--reference",),
    security=(NodeSecurity(has_sasl_users=True, client_auth="need"),) * ENSEMBLE_SIZE,
)
WORDS = Suite("words", module("clients.words"))
PITFALLS = Suite(
    "pitfalls",
    (sys.executable, str(FOLDER / "protocol/pitfalls.py"), "{endpoints}"),
    stops_nodes=True,
    reference_arguments=("--reference",),
)
SASL = Suite(
    "sasl",
    module("security.sasl"),
    (packages.KAZOO, packages.SOLR9),
    (JDK, "libzookeeper-java"),
    reference_arguments=("--reference",),
    security=(
        NodeSecurity(has_sasl_users=True),
        NodeSecurity(has_sasl_users=True),
        NodeSecurity(has_sasl_users=False),
    ),
)
TLS = replace(
    SASL,
    name="tls/clients",
    command=module("security.tls"),
    security=(
        NodeSecurity(has_sasl_users=True, client_auth="need", key_type="rsa"),
        NodeSecurity(has_sasl_users=True, client_auth="want", key_type="ec"),
        NodeSecurity(has_sasl_users=True, client_auth="none", key_type="ec"),
    ),
)
ROLES = Suite(
    "tls/roles",
    (sys.executable, "-m", "security.roles", "{zabkeeper}"),
    TLS.cached_packages,
    TLS.debian_packages,
)
NESTED_GRANT = Suite(
    "tls/recipes",
    (sys.executable, "-m", "security.nested_grant", "{zabkeeper}"),
    (packages.KAZOO,),
    (*CURATOR, "libzookeeper-java"),
)
MANUAL = Suite(
    "manual",
    (*network.UNSHARE, sys.executable, "-m", "migration.manual", "{zabkeeper}"),
    (packages.KAZOO,),
    (*ZooKeeper.DEBIAN_PACKAGES, *network.DEBIAN_PACKAGES, "netcat-openbsd"),
)

PROTOCOL_SUITES = [
    KAZOO,
    Suite("zkcli", module("clients.zkcli"), debian_packages=("zookeeper",)),
    Suite(
        "node",
        ("node", str(FOLDER / "clients/node_client.mjs"), "{endpoints}"),
        (packages.NODE_CLIENT,),
    ),
    WORDS,
    Suite(
        "c",
        ("sh", str(FOLDER / "clients/c_client.sh"), "{endpoints}"),
        debian_packages=("gcc", "libc6-dev", "libzookeeper-mt-dev"),
        stops_nodes=True,
    ),
    PITFALLS,
    SASL,
    TLS,
    ROLES,
    NESTED_GRANT,
    kerberos("logins", "kerberos_logins"),
    kerberos("hadoop", "hadoop_elector"),
    differential("differential/seeds", "--seeds", "200"),
    differential("differential/self-test", "--self-test"),
    Suite(
        "recipes/kazoo",
        module("recipes.faults", "kazoo"),
        (packages.KAZOO,),
        stops_nodes=True,
    ),
    Suite(
        "recipes/curator",
        module("recipes.faults", "curator"),
        debian_packages=CURATOR,
        stops_nodes=True,
    ),
    migration("migration", "crash"),
    MANUAL,
    migration("secured", "secured"),
]

KAFKA_SUITES = application("kafka", (packages.SOLR9, packages.KAFKA_CLIENT), (JRE,))
APPLICATION_SUITES = [
    *application("curator", (), CURATOR),
    *application("patroni", (packages.PATRONI,), ("postgresql", "python3")),
    *application("clickhouse", (), ("clickhouse-server", "tzdata")),
    *application("chdb", (packages.CHDB,), ()),
    *KAFKA_SUITES,
    with_sasl(KAFKA_SUITES[0]),
    *application("solr", (packages.SOLR,), ()),
    # No failover: by design, an active master exits when it loses its connection.
    application("spark", (packages.SPARK,), (JDK,))[0],
]
APPLICATION_SUITES += [moving("patroni"), moving("kafka")]

DROP_IN_SUITES = [
    *(
        drop_in(f"drop-in/{name}-{version}", script, version, *arguments)
        for seed, version in enumerate(VERSIONS)
        for name, script, *arguments in (
            ("round-trips", "round_trip", "--rounds=10", f"--seed={seed}"),
            ("observer", "round_trip", "--observer"),
            ("obstacles", "obstacles"),
            ("image", "image"),
        )
    ),
    drop_in("drop-in/crashes", "crashes", "3.9.4"),
    drop_in("drop-in/majority", "majority", "3.8.0"),
    drop_in("drop-in/server-lines", "server_lines", "3.8.0"),
    drop_in("drop-in/server-lines-secured", "server_lines", "3.9.4", "--secured"),
    drop_in(
        "drop-in/million", "server_lines", "3.8.0", "--only-replace", "--znodes=1000000"
    ),
    drop_in("drop-in/slow-machines", "slow_machines", "3.8.0"),
    replace(
        drop_in("drop-in/stalls", "stalls", "3.8.0"),
        debian_packages=(*network.DEBIAN_PACKAGES, *CURATOR, "gcc", "libc6-dev"),
    ),
    *(read_only(f"drop-in/read-only-{version}", version) for version in VERSIONS),
    key_stores("jks", "3.8.0"),
    key_stores("pkcs12", "3.9.4"),
    drop_in("drop-in/ports", "ports", "3.8.0"),
    drop_in("drop-in/solr", "solr", "3.9.4"),
    with_packages_of(moving("patroni"), drop_in("drop-in/patroni", "patroni", "3.8.0")),
]
CHAOS_SUITES = [
    *map(chaos, ("kazoo", "faults", "guards", "proxy")),
    replace(
        chaos("curator"),
        cached_packages=(packages.KAZOO, packages.SOLR9),
        debian_packages=(*network.DEBIAN_PACKAGES, *CURATOR),
    ),
]
LINEARIZABILITY_SUITES = [
    *map(linearizability, ("no-sync", "old-disks", "tables", "sled"))
]
ALL_SUITES = [
    *PROTOCOL_SUITES,
    *CHAOS_SUITES,
    *APPLICATION_SUITES,
    *DROP_IN_SUITES,
    *LINEARIZABILITY_SUITES,
]

QUICK_SUITES = [
    replace(suite, timeout_seconds=600)
    for suite in (
        replace(
            KAZOO,
            name="quick/kazoo",
            command=(*KAZOO.command, "--quick", "--shards"),
            stops_nodes=False,
        ),
        replace(WORDS, name="quick/words"),
        replace(PITFALLS, name="quick/pitfalls"),
        without_java(SASL, "quick/sasl"),
        without_java(TLS, "quick/tls"),
        differential("quick/differential", "--seeds", "20"),
        differential("quick/self-test", "--self-test"),
        migration("quick/migration", "crash", "--runs=1", "--writes=2000"),
        replace(MANUAL, name="quick/manual"),
        drop_in("quick/round-trip", "round_trip", "3.8.0"),
        drop_in("quick/replacement", "server_lines", "3.8.0", "--only-replace"),
        read_only("quick/read-only", "3.8.0"),
        replace(chaos("kazoo"), name="quick/chaos"),
    )
]


def select(name: str) -> list[Suite]:
    """The suite with this name, or the suites of this group."""
    if name == "all":
        return ALL_SUITES
    if name == "apps":
        return APPLICATION_SUITES
    suites = ALL_SUITES + QUICK_SUITES
    return [suite for suite in suites if name in (suite.name, suite.name.split("/")[0])]
