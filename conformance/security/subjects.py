"""Subjects of certificates, and the x509 ids that ZooKeeper makes of them."""

from typing import NamedTuple


class Subject(NamedTuple):
    # In the syntax of `openssl req -subj`.
    request: str
    x509_id: str


SUBJECTS = [
    Subject(
        "/DC=org/C=DE/ST=Berlin/L=Mitte/street=Main 1/O=Example/OU=a/OU=b/UID=7/CN=app",
        "CN=app,UID=7,OU=b,OU=a,O=Example,STREET=Main 1,L=Mitte,ST=Berlin,C=DE,DC=org",
    ),
    Subject("/O=no common name", "O=no common name"),
    Subject(
        "/CN=app/emailAddress=a@b.c/serialNumber=42/title=Dr",
        "2.5.4.12=#0c024472,2.5.4.5=#13023432,1.2.840.113549.1.9.1=#16056140622e63,"
        "CN=app",
    ),
    Subject("/O=Example/OU=unit+CN=b+UID=1", "CN=b+OU=unit+UID=1,O=Example"),
    Subject("/OU=a+CN=longer", "OU=a+CN=longer"),
    Subject(r'/CN=a,b\+c"d\\e<f>g;h', r"CN=a\,b\+c\"d\\e\<f\>g\;h"),
    Subject(r"/CN=#a#b=c\/d:e", r"CN=\#a\#b\=c/d:e"),
    Subject("/CN=  two  spaces  ", r"CN=\ \ two  spaces\ \ "),
    Subject("/CN=admin,O=Example", r"CN=admin\,O\=Example"),
    Subject("/O=Müller/CN=北京", "CN=北京,O=Müller"),
]
