"""The SASL users and certificates of ensembles that authenticate their clients."""

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from harness.errors import SetupError
from harness.ports import HOST

SASL_PASSWORDS = {
    "alice": "alice-password",
    "bob": "bob-password",
    "super": "super-password",
    "punctuation": "a:b, c=#d",
    "latin": "pässwörd",
    "cyrillic": "пароль",
    "jürgen": "jurgen-password",
    "иван": "ivan-password",
    "app/host@EXAMPLE.ORG": "app-password",
    # The user of kazoo's own tests.
    "jaasuser": "jaas_password",
}
KEY_OPTIONS = {
    "rsa": ("-newkey", "rsa:2048"),
    "ec": ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
}
OPENSSL_CONFIG = f"""
[req]
distinguished_name = empty
string_mask = utf8only
[empty]
[authority]
basicConstraints = critical, CA:true
keyUsage = keyCertSign
[server]
extendedKeyUsage = serverAuth
subjectAltName = DNS:localhost, IP:{HOST}
[client]
extendedKeyUsage = clientAuth
[unrestricted]
basicConstraints = CA:false
[ca]
default_ca = database
[database]
database = index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
policy = empty
"""
EXPIRED_PERIOD = ("-startdate", "20200101000000Z", "-enddate", "20210101000000Z")


@dataclass(frozen=True)
class NodeSecurity:
    has_sasl_users: bool = False
    # need, want or none. None means that the node has no TLS port.
    client_auth: str | None = None
    key_type: str = "ec"


@dataclass(frozen=True)
class Authority:
    """A CA in a directory. Each NAME has a certificate NAME.crt and a key NAME.key."""

    directory: Path

    @property
    def certificate(self) -> Path:
        return self.directory / "ca.crt"

    def create(self, subject: str = "/CN=Conformance CA") -> None:
        self.directory.mkdir(0o700, parents=True)
        (self.directory / "openssl.cnf").write_text(OPENSSL_CONFIG)
        (self.directory / "index").touch()
        self.openssl(
            *("req", "-x509", "-extensions", "authority", "-subj", subject),
            *(*KEY_OPTIONS["ec"], "-noenc", "-keyout", "ca.key", "-out", "ca.crt"),
        )

    def issue(
        self,
        name: str,
        subject: str,
        usage: str = "client",
        key_type: str = "ec",
        is_expired: bool = False,
    ) -> Path:
        """Returns the certificate. `usage` names a section of OPENSSL_CONFIG."""
        self.openssl(
            *("req", "-new", "-utf8", "-subj", subject, *KEY_OPTIONS[key_type]),
            *("-noenc", "-keyout", f"{name}.key", "-out", f"{name}.csr"),
        )
        files = ("-in", f"{name}.csr", "-out", f"{name}.crt", "-extensions", usage)
        if is_expired:
            # Only `openssl ca` takes dates, but it would rewrite unusual subjects.
            self.openssl(
                *("ca", "-batch", "-notext", "-preserveDN", *EXPIRED_PERIOD, *files),
                *("-cert", "ca.crt", "-keyfile", "ca.key"),
            )
        else:
            self.openssl(
                *("x509", "-req", "-extfile", "openssl.cnf", *files),
                *("-CA", "ca.crt", "-CAkey", "ca.key"),
            )
        return self.directory / f"{name}.crt"

    def openssl(self, *arguments: str) -> None:
        result = subprocess.run(
            ["openssl", *arguments],
            cwd=self.directory,
            env=dict(os.environ, OPENSSL_CONF="openssl.cnf"),
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode != 0:
            raise SetupError(f"openssl {' '.join(arguments)} failed:\n{result.stderr}")


def key_of(certificate: Path) -> Path:
    return certificate.with_suffix(".key")


def write_key_store(certificate: Path, store: Path) -> None:
    """ZooKeeper's key stores of the type PEM hold the key and the certificate."""
    store.touch(0o600)
    store.write_text(key_of(certificate).read_text() + certificate.read_text())
