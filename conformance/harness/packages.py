"""The clients, applications and tools that the suites need, and their installation."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness.errors import SetupError

PIP = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
SERVICE_POLICY = Path("/usr/sbin/policy-rc.d")


@dataclass(frozen=True)
class Package:
    """Software in the cache. A suite finds it in the variable NAME_DIR."""

    name: str
    version: str
    # Run in the package's empty directory.
    command: tuple[str, ...]

    @property
    def variable(self) -> str:
        return self.name.upper().replace("-", "_") + "_DIR"

    def directory(self, cache: Path) -> Path:
        # Compiled modules work only with the Python that installed them.
        recipe = repr((self.command, sys.version_info[:2]))
        digest = hashlib.sha256(recipe.encode()).hexdigest()[:8]
        return cache / f"{self.name}-{self.version}-{digest}"


def pypi(name: str, version: str, requirement: str, *arguments: str) -> Package:
    install = ("install", "--target", ".", f"{requirement}=={version}")
    return Package(name, version, (*PIP, *install, *arguments))


def script(name: str, version: str, text: str) -> Package:
    """A package that a shell script installs. $1 is the version, and $2 is Python."""
    return Package(name, version, ("sh", "-ec", text, "sh", version, sys.executable))


def conda(name: str, version: str, requirement: str, argument: str) -> Package:
    """A package from conda-forge, in the subdirectory env."""
    text = f"""CONDA_PKGS_DIRS=$PWD/packages micromamba create --quiet --yes \
        --root-prefix "$PWD" --prefix "$PWD/env" --channel conda-forge \
        "{requirement}=$1" {argument}
    rm -r packages"""
    return script(name, version, text)


KAZOO = pypi(
    "kazoo",
    "2.11.0",
    "kazoo[test,sasl]",
    "pyopenssl==26.5.1",
    "pytest==9.2.0",
    "gevent==26.9.0",
    "eventlet==0.41.4",
)
KERBEROS = pypi("kerberos", "1.3.1", "kerberos")
LINTERS = pypi("linters", "0.17.9", "ruff", "mypy==2.5.0")
# In 26.12, shared functions do not reach another engine, even with Apache ZooKeeper.
CHDB = pypi("chdb", "26.9.0", "chdb-core", "--no-deps")
KAFKA_CLIENT = pypi("kafka-client", "2.17.0", "confluent-kafka")
NODE_CLIENT = script(
    "node-client",
    "1.2.1",
    'npm install --silent --no-audit --no-fund --prefix . "node-zookeeper-client@$1"',
)
# For Debian's Python, because the user who runs PostgreSQL must be able to run it.
PATRONI = script(
    "patroni",
    "5.0.0",
    f""" "$2" -m pip --python /usr/bin/python3 --quiet install --target . \
        "patroni[zookeeper,psycopg2-binary]==$1" kazoo=={KAZOO.version}""",
)
# Solr 10 needs Java 21 or later, and Debian 12 has 17.
SOLR = conda("solr", "10.0.0", "apache-solr", "openjdk=25")
# Also the source of jars for Debian's Java. Solr 10 lacks Hadoop and Curator's recipes.
SOLR9 = conda("solr9", "9.10.1", "apache-solr", "--no-deps")
SPARK = script(
    "spark",
    "4.3.0",
    """ "$2" -m pip --quiet --no-cache-dir download --no-deps "pyspark==$1"
    tar -xzf ./*.tar.gz --strip-components=2 --wildcards '*/deps/*'
    rm ./*.tar.gz""",
)
# From Debian 13, through the machine's mirror, but with a package list of its own.
UPSTREAM = script(
    "upstream",
    "3.9.3",
    """set -- "$1" $(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian')
    mirror=${2:?no mirror of Debian is known; run apt-get update}
    mkdir -p apt/lists/partial zookeeper curator
    cd apt
    keys=/usr/share/keyrings/debian-archive-keyring.gpg
    printf '%s [signed-by=%s] %s trixie main\\n' \
        deb "$keys" "$mirror" deb-src "$keys" "$mirror" >sources.list
    get() {
        apt-get -qq -o Dir::Etc::sourcelist="$PWD/sources.list" \
            -o Dir::Etc::sourceparts=- -o Dir::State::lists="$PWD/lists" \
            -o Dir::Cache="$PWD" -o Acquire::Languages=none "$@"
    }
    get update
    get source --tar-only zookeeper apache-curator
    get download libzookeeper-java
    cd ..
    tar -xf apt/zookeeper_"$1"*.orig.tar.?z -C zookeeper --strip-components=1
    tar -xf apt/apache-curator_5.7.1*.orig.tar.?z -C curator --strip-components=1
    dpkg-deb -x apt/libzookeeper-java_"$1"*.deb deb
    rm -r apt""",
)


def run_installer(command: Iterable[str], directory: Path | None = None) -> None:
    arguments = list(command)
    result = subprocess.run(
        arguments,
        cwd=directory,
        env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        raise SetupError(f"{' '.join(arguments)} failed:\n{result.stdout[-2000:]}")


def install(package: Package, cache: Path) -> None:
    directory = package.directory(cache)
    cache.mkdir(parents=True, exist_ok=True)
    with open(f"{directory}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        marker = directory / ".complete"
        if marker.exists():
            return
        print(f"installing {package.name} {package.version}", flush=True)
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        run_installer(package.command, directory)
        marker.touch()


def is_installed(debian_package: str) -> bool:
    query = ["dpkg-query", "-Wf", "${db:Status-Status}", debian_package]
    return (
        subprocess.run(query, capture_output=True, check=False).stdout == b"installed"
    )


@contextmanager
def service_start_denied() -> Iterator[None]:
    """Keeps packages from starting services, unless the system has its own policy."""
    if SERVICE_POLICY.exists():
        yield
        return
    SERVICE_POLICY.write_text("#!/bin/sh\nexit 101\n")
    try:
        SERVICE_POLICY.chmod(0o755)
        yield
    finally:
        SERVICE_POLICY.unlink()


def install_debian(names: Iterable[str]) -> None:
    missing = [name for name in names if not is_installed(name)]
    if not missing:
        return
    if os.geteuid() != 0:
        raise SetupError(f"run as root: apt-get install {' '.join(missing)}")
    print(f"installing {' '.join(missing)}", flush=True)
    apt = ["apt-get", "-qq", "-o", "DPkg::Lock::Timeout=300"]
    command = [*apt, "install", "--yes", "--no-install-recommends", *missing]
    with service_start_denied():
        try:
            run_installer(command)
        except SetupError:
            run_installer([*apt, "update"])
            run_installer(command)
