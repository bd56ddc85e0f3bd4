//! Reads the stores that `tests/key_stores/make.sh` has made.

use super::entries::Certificates;
use super::settings::MAX_STORE_BYTES;
use super::{KeyStore, StorePassword, StoreSettings, decode_store};
use std::fs;
use std::path::{Path, PathBuf};
use zabkeeper_client::parts::tls::load_key;

const PASSWORD: &str = "store-secret";
const UNICODE_PASSWORD: &str = "pässwörd€";
const SETTINGS: StoreSettings =
    StoreSettings { location: "the.location", password: "the.password" };

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/key_stores").join(name)
}

fn store(name: &str, password: &str) -> KeyStore {
    KeyStore::new(fixture(name), StorePassword::Text(password.to_owned()), SETTINGS)
}

fn subjects(certificates: &Certificates) -> Vec<&str> {
    certificates.iter().map(|(_, info)| info.subject.as_str()).collect()
}

fn key_error(store: &KeyStore) -> String {
    let result = store.read().and_then(|contents| contents.key_and_chain());
    let error = result.err().expect("the store is refused").to_string();
    assert!(error.starts_with(&format!("the.location: {}: ", store.path().display())), "{error}");
    error
}

#[test]
fn every_format_yields_the_key_and_its_chain() {
    for (name, password) in [
        ("keytool.jks", PASSWORD),
        ("keytool.p12", PASSWORD),
        ("keytool-legacy.p12", PASSWORD),
        ("key-and-trusted.jks", PASSWORD),
        ("key-and-trusted.p12", PASSWORD),
        ("openssl.p12", PASSWORD),
        ("openssl-legacy.p12", PASSWORD),
        ("openssl-sha512.p12", PASSWORD),
        ("empty-password.p12", ""),
        ("unicode.p12", UNICODE_PASSWORD),
        ("no-mac.p12", PASSWORD),
        ("plain.p12", "unused"),
        ("aes.pem", PASSWORD),
        ("3des.pem", PASSWORD),
        ("des.pem", PASSWORD),
    ] {
        let entry = store(name, password).read().unwrap().key_and_chain().unwrap();
        assert_eq!(subjects(&entry.chain), ["CN=zk", "CN=ca"], "{name}");
        // An elliptic-curve key loads only if it matches its public part.
        assert!(load_key(&entry.key, &[entry.chain[0].0.clone()]).is_some(), "{name}");
    }
    let entry = store("unicode.jks", UNICODE_PASSWORD).read().unwrap().key_and_chain().unwrap();
    assert_eq!(subjects(&entry.chain), ["CN=self-signed"]);
    assert!(load_key(&entry.key, &[]).is_some());
}

#[test]
fn only_trusted_entries_count_in_a_trust_store() {
    let trusted = |name| store(name, PASSWORD).read().unwrap().trusted_certificates();
    for (name, subject) in [
        ("trust.jks", "CN=ca"),
        ("trust.p12", "CN=ca"),
        ("ca.crt", "CN=ca"),
        ("key-and-trusted.jks", "CN=self-signed"),
        ("key-and-trusted.p12", "CN=self-signed"),
    ] {
        assert_eq!(subjects(&trusted(name).unwrap()), [subject], "{name}");
    }
    for name in ["keytool.jks", "keytool.p12", "openssl-ca.p12", "camellia.p12"] {
        let error = trusted(name).unwrap_err().to_string();
        assert!(
            error.contains("no trusted certificate") && error.contains("-importcert"),
            "{error}"
        );
    }
}

#[test]
fn errors_name_the_remedy_but_no_password() {
    for (name, password, remedy) in [
        ("keytool.jks", "wrong-secret", "check the.password"),
        ("keytool.p12", "wrong-secret", "check the.password"),
        ("openssl.p12", "", "check the.password"),
        ("no-mac.p12", "wrong-secret", "check the.password"),
        ("aes.pem", "wrong-secret", "check the.password"),
        ("key-password.jks", PASSWORD, "keytool -keypasswd"),
        ("trust.jks", PASSWORD, "no private key"),
        ("trust.p12", PASSWORD, "no private key"),
        ("ca.crt", PASSWORD, "no private key"),
        ("two-keys.jks", PASSWORD, "-srcalias"),
        ("two-keys.p12", PASSWORD, "-srcalias"),
        ("keytool.jceks", PASSWORD, "-srcstoretype JCEKS"),
        ("camellia.p12", PASSWORD, "algorithm 1.2.392.200011.61.1.1.1.2; write it again"),
        ("scrypt.pem", PASSWORD, "algorithm 1.3.6.1.4.1.11591.4.11; write it again"),
        ("absent", PASSWORD, "cannot be read"),
    ] {
        let store = store(name, password);
        let error = key_error(&store);
        assert!(error.contains(remedy), "{error}");
        assert!(!format!("{error} {store:?} {:?}", store.read()).contains("-secret"), "{error}");
    }
    let bcfks = b"\x30\x82\x01\0\x30\x81\x80\x30\x60\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
    let [result, _] = decode_store(Path::new("file"), bcfks, "");
    assert!(result.unwrap_err().to_string().contains("-srcstoretype BCFKS"));
}

/// Any derivation would have revealed that the password is wrong.
#[test]
fn excessive_derivation_is_refused_before_any_is_done() {
    for name in ["slow-sum.p12", "slow-key.p12"] {
        let error = key_error(&store(name, "wrong"));
        assert!(error.contains("more than 5000000 rounds"), "{error}");
    }
}

#[test]
fn oversized_and_half_written_stores_are_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(MAX_STORE_BYTES as u64 + 1).unwrap();
    let error = key_error(&KeyStore::new(file.path().into(), StorePassword::EMPTY, SETTINGS));
    assert!(error.contains("more than 4 MiB"), "{error}");
    for name in ["keytool.jks", "keytool.p12", "plain.p12"] {
        let bytes = fs::read(fixture(name)).unwrap();
        for length in 0..bytes.len() {
            let results = decode_store(Path::new(name), &bytes[..length], PASSWORD);
            assert!(results.iter().all(Result::is_err), "{name} with {length} bytes");
        }
    }
}

#[test]
fn each_version_of_a_store_and_its_password_is_decoded_once() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    let store = KeyStore::new(fixture("keytool.jks"), StorePassword::File(file.clone()), SETTINGS);
    assert!(key_error(&store).contains("its password cannot be read"));
    for (ending, is_right) in [("\n", true), ("\n\n", false), ("", true), (" \n", false)] {
        fs::write(&file, format!("{PASSWORD}{ending}")).unwrap();
        let contents = store.read().unwrap();
        assert!(!contents.is_decoded());
        assert_eq!(contents.key_and_chain().is_ok(), is_right, "{ending:?}");
        let again = store.read().unwrap();
        assert!(again == contents && again.is_decoded());
    }
}

#[test]
fn plain_pem_needs_no_readable_password() {
    let store = KeyStore::new(fixture("ca.crt"), StorePassword::File(fixture("absent")), SETTINGS);
    assert_eq!(subjects(&store.read().unwrap().trusted_certificates().unwrap()), ["CN=ca"]);
}
