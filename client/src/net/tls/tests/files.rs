//! Tests of the files that other tools write.

use super::{Identity, Roots, TestCa, TestIdentity, Tls, TlsFile, file, node_name};
use crate::net::tls::files::{read_identity, read_roots};
use crate::net::tls::token::{format_token, generate_token};
use rcgen::ExtendedKeyUsagePurpose;
use std::fmt::{Debug, Display};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

#[track_caller]
fn assert_fails(result: Result<impl Debug, impl Display>, cause: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(cause), "{message}");
}

fn parse(identity: &TestIdentity) -> Result<Identity, impl Display + Debug> {
    Identity::parse(&file(&*identity.certificate), &file(&*identity.key))
}

fn openssl(dir: &Path, arguments: &str) {
    let output = Command::new("openssl").current_dir(dir).args(arguments.split(' ')).output();
    let output = output.expect("openssl is installed");
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
}

fn certify_with_openssl(dir: &Path) {
    let extensions =
        "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:a,URI:spiffe://b";
    openssl(dir, &format!("req -x509 -key key -subj /CN=c {extensions} -out crt"));
}

#[test]
fn all_common_key_types_and_forms_are_read() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path();
    for generate in [
        "genrsa -traditional -out key 2048",
        "pkcs8 -topk8 -nocrypt -in previous -out key",
        "ecparam -genkey -name prime256v1 -out key",
        "ecparam -genkey -name secp384r1 -out key",
        "pkcs8 -topk8 -nocrypt -in previous -out key",
        "genpkey -algorithm ed25519 -out key",
    ] {
        openssl(dir, generate);
        certify_with_openssl(dir);
        let identity = read_identity(&dir.join("crt"), &dir.join("key")).expect(generate);
        assert_eq!(identity.info.names, ["a", "spiffe://b"]);
        std::fs::rename(dir.join("key"), dir.join("previous")).unwrap();
    }
}

#[test]
fn other_formats_are_named_with_their_remedy() {
    let dir = TempDir::new().unwrap();
    let dir = dir.path();
    openssl(dir, "ecparam -genkey -name prime256v1 -out key");
    certify_with_openssl(dir);
    for (convert, cause) in [
        ("pkcs8 -topk8 -in key -passout pass:secret", "is encrypted"),
        ("ec -aes128 -in key -passout pass:secret", "is encrypted"),
        ("pkey -in key -outform der", "(DER)"),
        ("pkcs12 -export -inkey key -in crt -passout pass:", "PKCS#12"),
        ("base64 -in key", "base64 -d"),
        ("pkey -in key -pubout", "no private key"),
        ("ecparam -genkey -name secp521r1", "unsupported type"),
        ("ecparam -genkey -name prime256v1", "does not match"),
    ] {
        openssl(dir, &format!("{convert} -out other"));
        assert_fails(read_identity(&dir.join("crt"), &dir.join("other")), cause);
    }
    openssl(dir, "x509 -in crt -outform der -out other");
    assert_fails(read_roots(&dir.join("other")), "(DER)");
    assert_fails(read_roots(&dir.join("key")), "BEGIN CERTIFICATE");
    assert_fails(read_roots(&dir.join("missing")), "missing: cannot be read");
    assert_fails(Roots::parse(&file("\n")), "is empty");
}

#[test]
fn combined_files_are_read_in_any_order_and_encoding() {
    let intermediate = TestCa::named("root").intermediate();
    let TestIdentity { certificate, key } = intermediate.node();
    let blocks = [&*intermediate.pem, &*key, &*certificate];
    let text = blocks.concat();
    let utf16 = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let variants: [Vec<u8>; 7] = [
        text.replace('\n', "\r\n").into(),
        text.replace('\n', "\r").into(),
        text.replace('\n', " \n    ").into(),
        blocks.map(|block| format!("\u{feff}{block}")).concat().into(),
        blocks.map(str::trim_end).concat().into(),
        blocks.join("Bag Attributes\n    friendlyName: é\n").into(),
        utf16,
    ];
    let expected = &file(&*certificate).certificates().unwrap()[0].0;
    for variant in variants.map(file) {
        let chain = &Identity::parse(&variant, &variant).unwrap().certified_key.cert;
        assert_eq!((&chain[0], chain.len()), (expected, 2));
    }
}

#[test]
fn a_damaged_key_is_not_quoted() {
    let mut node = TestCa::named("root").node();
    let secret_line = node.key.lines().nth(2).unwrap().to_owned();
    for damaged in [node.key.replace('\n', " "), node.key[..150].to_owned()] {
        node.key = damaged;
        let error = parse(&node).unwrap_err().to_string();
        assert!(error.contains("damaged") && !error.contains(&secret_line[..8]), "{error}");
    }
    assert!(!format!("{:?}", TlsFile::from_bytes(Path::new("a"), vec![77])).contains("77"));
}

#[test]
fn only_certificates_of_cas_are_trusted() {
    let [first, second] = ["first", "second"].map(TestCa::named);
    let leaf = first.node().certificate;
    let roots = Roots::parse(&file([&*first.pem, &*leaf, &*second.pem].concat())).unwrap();
    assert_eq!(roots.store.len(), 2);
    assert_fails(Roots::parse(&file(leaf)), "no certificate of a CA");
    let key = first.node().key;
    assert_fails(parse(&TestIdentity { certificate: first.pem, key }), "certificate of a CA");
}

#[test]
fn missing_names_and_usages_are_reported() {
    let ca = TestCa::named("root");
    assert_fails(parse(&ca.issue("a", |params| params.subject_alt_names.clear())), "in the CN");
    assert_fails(parse(&ca.user()).unwrap().check_node_usage(), "usage serverAuth");
    let server_only = ca.issue("a", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    let dir = ca.client_dir().with_identity(&server_only);
    assert_fails(Tls::from_dir(dir.path()), "client.crt: the certificate lacks the extended key");
}

#[test]
fn the_expected_name_comes_from_the_certificate_or_else_from_the_ca() {
    let name_of = |tls: Tls| tls.dial_config().server_name.map(|name| name.to_str().into_owned());
    let ca = TestCa::of_ensemble("other");
    assert_eq!(name_of(ca.client_dir().tls()), Some(node_name("other")));
    let dir = ca.client_dir().with_identity(&ca.user());
    assert_eq!(name_of(dir.tls()), Some(node_name("main")));
    assert_eq!(name_of(dir.tls().server_name("a.b").unwrap()), Some("a.b".to_owned()));
    assert_fails(dir.tls().server_name("a.b:1"), "without a port");
    assert_eq!(name_of(TestCa::named("corporate").client_dir().tls()), None);
}

#[test]
fn a_client_directory_may_have_several_layouts() {
    let ca = TestCa::of_ensemble("main");
    let TestIdentity { certificate, key } = ca.user();
    let kubernetes = ca.client_dir().with_file("tls.crt", &certificate).with_file("tls.key", &key);
    let combined = ca.client_dir().with_file("client.crt", &format!("{key}{certificate}"));
    for dir in [kubernetes, combined] {
        assert!(dir.tls().dial_config().config.client_auth_cert_resolver.has_certs());
    }
    let without_key = ca.client_dir().with_file("client.crt", &certificate);
    assert_fails(Tls::from_dir(without_key.path()), "client.key: cannot be read");
    assert_fails(Tls::from_dir(without_key.path().join("ca.crt")), "not a directory");
}

#[test]
fn files_are_read_again_and_damaged_ones_are_ignored() {
    let [first, second] = [generate_token(), generate_token()];
    let dir = TestCa::named("root").client_dir().with_file("token", &format_token(&first));
    let tls = dir.tls();
    assert_eq!(tls.dial_config().token, Some(first));
    let dir = dir.with_file("token", &format!("\u{feff}{}\r\n", format_token(&second)));
    assert_eq!(tls.dial_config().token, Some(second));
    let dir = dir.with_file("token", "zkt_12");
    assert_eq!(tls.dial_config().token, Some(second));
    assert_fails(Tls::from_dir(dir.path()), "token: this is not a token");
    assert_eq!(tls.token(first).dial_config().token, Some(first));
}
