//! Tests the certificate authority.

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use std::assert_matches;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zabkeeper_client::parts::tls::provider;
use zabkeeper_server::certs::*;

const MINUTE: Duration = Duration::from_secs(60);

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
}

fn is_trusted_at(ca_pem: &str, credentials: &Credentials, time: SystemTime) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(ca_pem));
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider());
    let chain = certificates(&credentials.chain_pem);
    let time = UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap());
    verifier.build().unwrap().verify_client_cert(&chain[0], &chain[1..], time).is_ok()
}

fn is_trusted(ca_pem: &str, credentials: &Credentials) -> bool {
    is_trusted_at(ca_pem, credentials, SystemTime::now())
}

fn write_and_read(credentials: &Credentials) -> IssuedCertificate {
    let dir = tempfile::tempdir().unwrap();
    credentials.write(dir.path()).unwrap();
    IssuedCertificate::read(&dir.path().join(credentials.subject.certificate_file())).unwrap()
}

#[test]
fn a_certificate_is_valid_for_its_lifetime_and_on_a_slow_clock() {
    let authority = Authority::create("main").unwrap();
    let client = authority.issue_client("billing", Validity::from_now(10 * MINUTE)).unwrap();
    let now = SystemTime::now();
    let is_valid = |time| is_trusted_at(&authority.ca_pem(), &client, time);
    assert!(is_valid(now - 50 * MINUTE) && is_valid(now + 9 * MINUTE));
    assert!(!is_valid(now - 70 * MINUTE) && !is_valid(now + 11 * MINUTE));
    let renewed_end = write_and_read(&client).validity.renewed().end();
    assert!(renewed_end > now + 9 * MINUTE && renewed_end < now + 15 * MINUTE);
    let error = authority.issue_client("billing", Validity::from_now(Duration::MAX)).unwrap_err();
    assert!(error.to_string().contains("choose a shorter time"), "{error}");
}

#[test]
fn subjects_are_read_back() {
    let authority = Authority::create("user").unwrap();
    let hosts = ["zk1.example.com", "*.zk.svc", "10.0.0.1", "::1"];
    let node = authority.issue_node(&hosts, Validity::node()).unwrap();
    let client = authority.issue_client("node", Validity::client()).unwrap();
    for credentials in [node, client] {
        let issued = write_and_read(&credentials);
        assert_eq!(issued.subject, credentials.subject);
        assert_eq!(authority.signer_of(&issued), Some(Signer::Current));
        assert_eq!(Authority::create("user").unwrap().signer_of(&issued), None);
    }
}

#[test]
fn invalid_and_reserved_names_are_refused() {
    let authority = Authority::create("main").unwrap();
    let reserved = ["admin.user.main.zabkeeper.internal", "*.B.Zabkeeper.Internal"];
    for host in ["", "a:4213", "a b", "*", "*.10.0.0.1", "a.", reserved[0], reserved[1]] {
        let result = authority.issue_node(&[host], Validity::node());
        assert_matches!(result, Err(CertsError::InvalidInput(_)), "{host}");
    }
    assert!(authority.issue_client("a.user", Validity::client()).is_err());
    assert!(Authority::create("Main").is_err());
}

#[test]
fn only_the_owner_can_read_keys() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::create("main").unwrap();
    let node = authority.issue_node(&[], Validity::node()).unwrap();
    authority.save(dir.path()).unwrap();
    node.write(dir.path()).unwrap();
    for file in ["ca.key", "node.key"] {
        let mode = fs::metadata(dir.path().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4, "a temporary file is left");
    assert!(!format!("{authority:?} {node:?}").contains("PRIVATE"));
}

#[test]
fn a_replaced_key_stays_readable_for_its_group_but_not_for_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = Authority::create("main").unwrap().issue_node(&[], Validity::node()).unwrap();
    let key = dir.path().join("node.key");
    node.write(dir.path()).unwrap();
    for (old, new) in [(0o640, 0o640), (0o600, 0o600), (0o604, 0o600), (0o777, 0o640)] {
        fs::set_permissions(&key, fs::Permissions::from_mode(old)).unwrap();
        node.write(dir.path()).unwrap();
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, new, "{old:o}");
    }
}

#[test]
fn a_key_with_the_certificate_of_another_authority_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::create("main").unwrap();
    let key = authority.issue_node(&[], Validity::node()).unwrap().key_pem;
    fs::write(dir.path().join(CA_KEY_FILE), key + &authority.ca_pem()).unwrap();
    assert_matches!(Authority::load(dir.path()), Err(CertsError::InvalidFile(..)));
}

#[test]
fn neighbouring_steps_of_a_replacement_trust_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let reload = |authority: Authority| {
        authority.save(dir.path()).unwrap();
        Authority::load(dir.path()).unwrap()
    };
    let issue = |authority: &Authority| authority.issue_node(&[], Validity::node()).unwrap();
    let old_authority = reload(Authority::create("main").unwrap());
    let before = issue(&old_authority);
    let mut authority = reload(old_authority.start_replacement(Validity::authority()).unwrap());
    let during = issue(&authority);
    assert_eq!(authority.signer_of(&write_and_read(&before)), Some(Signer::Previous));
    assert!(authority.start_replacement(Validity::authority()).is_err());
    authority.finish_replacement();
    let authority = reload(authority);
    let after = issue(&authority);
    for (one, other) in [(&before, &during), (&during, &after)] {
        assert!(is_trusted(&one.ca_pem, other) && is_trusted(&other.ca_pem, one));
    }
    assert!(!is_trusted(&before.ca_pem, &after));
    assert_eq!(certificates(&after.chain_pem).len(), 1);
    assert!(!is_trusted(&after.ca_pem, &before));
    assert_eq!(authority.signer_of(&write_and_read(&before)), None);
}
