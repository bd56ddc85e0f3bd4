"""Java's key stores and trust stores, as the owners of a secured ZooKeeper make them."""

import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterable
from pathlib import Path

from harness.credentials import Authority
from harness.ensemble import SMALL_JVM
from harness.errors import SetupError

KEY_PASSWORD = "key-store-secret"
TRUST_PASSWORD = "trust-store-secret"


class Stores(ABC):
    """Each NAME has a key store, and its certificate in NAME.crt."""

    SUFFIX: str

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    @abstractmethod
    def create_key_store(self, name: str, host: str) -> None:
        """Creates a new key, with a certificate for the host."""

    @abstractmethod
    def create_trust_store(self, name: str, trusted: Iterable[str]) -> None:
        """Creates a store that accepts at least the key stores with these names."""

    def path(self, name: str) -> Path:
        return self.directory / f"{name}.{self.SUFFIX}"

    def certificate(self, name: str) -> str:
        return (self.directory / f"{name}.crt").read_text().strip()

    def keytool(self, name: str, password: str, *arguments: str) -> None:
        store = ("-keystore", str(self.path(name)), "-storepass", password)
        result = subprocess.run(
            ["keytool", *(f"-J{flag}" for flag in SMALL_JVM), *arguments, *store],
            cwd=self.directory,
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode != 0:
            raise SetupError(f"keytool failed:\n{result.stdout}{result.stderr}")

    def import_certificate(self, name: str, trusted: str, store_type: str) -> None:
        entry = ("-alias", trusted, "-file", f"{trusted}.crt", "-storetype", store_type)
        self.keytool(name, TRUST_PASSWORD, "-importcert", "-noprompt", *entry)


class SelfSignedStores(Stores):
    """The commands of "Quorum TLS" in ZooKeeper's manual.

    They name no type. It was JKS until Java 8, and so it is here.
    """

    SUFFIX = "jks"

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        directory.mkdir()

    def create_key_store(self, name: str, host: str) -> None:
        self.keytool(
            name,
            KEY_PASSWORD,
            *("-genkeypair", "-alias", host, "-keyalg", "RSA", "-keysize", "2048"),
            *("-dname", f"cn={host}", "-keypass", KEY_PASSWORD, "-storetype", "JKS"),
        )
        export = ("-exportcert", "-alias", host, "-file", f"{name}.crt", "-rfc")
        self.keytool(name, KEY_PASSWORD, *export)

    def create_trust_store(self, name: str, trusted: Iterable[str]) -> None:
        for holder in trusted:
            self.import_certificate(name, holder, "JKS")


class IssuedStores(Stores):
    """PKCS12 stores from one CA. Only its host tells a server from a client."""

    SUFFIX = "p12"

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.authority = Authority(directory)
        self.authority.create()

    def create_key_store(self, name: str, host: str) -> None:
        with (self.directory / "openssl.cnf").open("a") as file:
            file.write(f"[{name}]\nsubjectAltName = DNS:{host}\n")
            file.write("extendedKeyUsage = serverAuth, clientAuth\n")
        self.authority.issue(name, f"/O=Conformance/CN={host}", usage=name)
        self.authority.openssl(
            *("pkcs12", "-export", "-in", f"{name}.crt", "-inkey", f"{name}.key"),
            *("-certfile", "ca.crt", "-passout", f"pass:{KEY_PASSWORD}"),
            *("-out", str(self.path(name))),
        )

    def create_trust_store(self, name: str, trusted: Iterable[str]) -> None:
        self.import_certificate(name, "ca", "PKCS12")
