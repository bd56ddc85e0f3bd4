//! The reasons why a store cannot be used.

use super::settings::{MAX_PASSWORD_BYTES, MAX_ROUNDS, MAX_STORE_BYTES, StoreSettings};
use std::path::{Path, PathBuf};
use zabkeeper_runtime_mio::tls::TlsError;

const CONVERT: &str =
    "keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12 -deststoretype PKCS12";
const PROTECT_AGAIN: &str = "write it again with the defaults of `keytool -importkeystore` or \
                             `openssl pkcs12 -export`, or a PEM key with `openssl pkcs8 -topk8`";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum StoreProblem {
    Unreadable(String),
    TooLarge,
    UnreadablePassword(PathBuf, String),
    PasswordTooLarge(PathBuf),
    Jceks,
    Bcfks,
    Damaged,
    WrongPassword,
    WrongKeyPassword,
    /// The object identifier of the algorithm.
    UnsupportedAlgorithm(String),
    TooManyRounds,
    NoKey,
    SeveralKeys,
    NoChain,
    NoTrustedEntry,
}

impl StoreProblem {
    /// Names the setting, the file, the cause and the remedy.
    pub(super) fn describe(&self, path: &Path, settings: StoreSettings) -> TlsError {
        let password = settings.password;
        let text = match self {
            Self::Unreadable(error) => format!(
                "cannot be read: {error}; check the path, and that this user may read the file"
            ),
            Self::TooLarge => {
                format!(
                    "is too large, with more than {} MiB; check the path",
                    MAX_STORE_BYTES >> 20
                )
            }
            Self::UnreadablePassword(file, error) => format!(
                "its password cannot be read from {}: {error}; check {password}, and that this \
                 user may read the file",
                file.display()
            ),
            Self::PasswordTooLarge(file) => format!(
                "its password in {} has more than {MAX_PASSWORD_BYTES} bytes; check {password}",
                file.display()
            ),
            Self::Jceks => {
                format!("is a JCEKS store; convert it with `{CONVERT} -srcstoretype JCEKS`")
            }
            Self::Bcfks => format!(
                "is a BCFKS store; convert it with `{CONVERT} -srcstoretype BCFKS -providerpath \
                 bc-fips.jar -providerclass \
                 org.bouncycastle.jcajce.provider.BouncyCastleFipsProvider`"
            ),
            Self::Damaged => "is damaged or cut off; copy the file again".to_owned(),
            Self::WrongPassword => format!(
                "the password is wrong or missing, or the file is damaged; check {password}"
            ),
            Self::WrongKeyPassword => "the key has another password than the store; give it the \
                                       store's with `keytool -keypasswd -keystore FILE -alias NAME`"
                .to_owned(),
            Self::UnsupportedAlgorithm(oid) => {
                format!("is protected with the unsupported algorithm {oid}; {PROTECT_AGAIN}")
            }
            Self::TooManyRounds => {
                format!("needs more than {MAX_ROUNDS} rounds of key derivation; {PROTECT_AGAIN}")
            }
            Self::NoKey => "has no private key; check that it is the key store, and not the trust \
                            store"
                .to_owned(),
            Self::SeveralKeys => format!(
                "has several private keys; copy the server's into its own store with \
                 `{CONVERT} -srcalias NAME`"
            ),
            Self::NoChain => "has no certificate for its key; add it with `keytool -importcert \
                              -keystore FILE -alias NAME -file CERTIFICATE`"
                .to_owned(),
            Self::NoTrustedEntry => {
                "has no trusted certificate: as in ZooKeeper, neither the chain \
                                     of a key counts, nor what `openssl pkcs12` adds without \
                                     -jdktrust; add each CA with `keytool -importcert -keystore \
                                     FILE -alias NAME -file CERTIFICATE`"
                    .to_owned()
            }
        };
        TlsError::new(settings.location, format_args!("{}: {text}", path.display()))
    }
}
