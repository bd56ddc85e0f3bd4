//! Prints what `certs` has written.

use crate::output::{self, OutputFormat};
use jiff::Timestamp;
use serde_json::json;
use std::io::{self, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use zabkeeper_server::certs::{Authority, Credentials, Subject};

/// Prints one line or JSON object for each result, and advice in the text format.
#[derive(Clone, Copy)]
pub(super) struct Report(pub(super) OutputFormat);

impl Report {
    pub(super) fn authority(self, key_file: &Path, authority: &Authority) -> io::Result<()> {
        let (ensemble, end) = (authority.ensemble(), authority.validity().end());
        let fields = json!({
            "kind": "authority",
            "path": key_file.to_string_lossy(),
            "ensemble": ensemble,
            "expires_at_ms": unix_millis(end),
            "trusts_previous_ca": authority.is_replacing(),
        });
        let text = format!("the CA of the ensemble {ensemble}, valid until {}", format_time(end));
        self.print(key_file, &text, &fields)
    }

    pub(super) fn credentials(self, dir: &Path, credentials: &Credentials) -> io::Result<()> {
        let end = credentials.validity.end();
        let (mut fields, owner) = match &credentials.subject {
            Subject::Client(user) => {
                (json!({"kind": "client", "user": user.as_str()}), format!("the user {user}"))
            }
            Subject::Node(hosts) if !hosts.is_empty() => {
                (json!({"kind": "node", "hosts": hosts}), format!("nodes ({})", hosts.join(", ")))
            }
            _ => (json!({"kind": "node", "hosts": []}), "nodes".to_owned()),
        };
        fields["path"] = dir.to_string_lossy().into();
        fields["expires_at_ms"] = unix_millis(end).into();
        let text = format!("a certificate for {owner}, valid until {}", format_time(end));
        self.print(dir, &text, &fields)
    }

    pub(super) fn ca_file(self, file: &Path) -> io::Result<()> {
        let fields = json!({"kind": "ca-file", "path": file.to_string_lossy()});
        self.print(file, "the trusted CAs", &fields)
    }

    pub(super) fn certificate_file(self, file: &Path) -> io::Result<()> {
        let fields = json!({"kind": "certificate-file", "path": file.to_string_lossy()});
        self.print(file, "the same certificate, without the old CA's signature", &fields)
    }

    pub(super) fn advice(self, text: &str) -> io::Result<()> {
        match self.0 {
            OutputFormat::Text => writeln!(io::stdout().lock(), "\n{text}"),
            OutputFormat::Json => Ok(()),
        }
    }

    fn print(self, path: &Path, text: &str, fields: &serde_json::Value) -> io::Result<()> {
        let path = output::escape_controls(&path.to_string_lossy());
        match self.0 {
            OutputFormat::Text => writeln!(io::stdout().lock(), "Wrote {path}: {text}."),
            OutputFormat::Json => output::print_json(&mut io::stdout().lock(), fields),
        }
    }
}

pub(super) fn warn_if_outlives_ca(credentials: &Credentials, authority: &Authority) {
    let ca_end = authority.validity().end();
    if credentials.validity.end() > ca_end {
        output::print_stderr(format_args!(
            "zabkeeper: the CA is valid only until {}; see `zabkeeper certs replace-ca --help`",
            format_time(ca_end)
        ));
    }
}

pub(super) fn format_time(time: SystemTime) -> String {
    let timestamp = Timestamp::try_from(time).unwrap_or(Timestamp::MAX);
    timestamp.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// Rounds down to whole seconds, like a certificate.
pub(super) fn unix_millis(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().saturating_mul(1000)
}
