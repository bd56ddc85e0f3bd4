//! `certs show`: the names and the validity of certificates from any CA.

use super::report::{format_time, unix_millis};
use crate::exit::{Failure, unreadable_file_error};
use crate::output::{self, OutputFormat, pluralize};
use serde_json::{Value, json};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zabkeeper_client::parts::tls::{CertificateInfo, EnsembleName, NameHolder, TlsFile};

const SECONDS_PER_DAY: u64 = 24 * 60 * 60;

pub(super) fn run(path: &Path, format: OutputFormat) -> Result<(), Failure> {
    let mut certificates = Vec::new();
    for file in certificate_files(path)? {
        let parsed = TlsFile::read(&file).and_then(|contents| contents.certificates());
        let parsed = parsed.map_err(Failure::usage)?;
        certificates.extend(parsed.into_iter().map(|(_, info)| (file.clone(), info)));
    }
    let mut out = io::stdout().lock();
    for (index, (file, info)) in certificates.iter().enumerate() {
        if format == OutputFormat::Json {
            output::print_json(&mut out, certificate_json(file, info))?;
            continue;
        }
        if index > 0 {
            writeln!(out)?;
        }
        output::print_table(&mut out, &table(file, info))?;
    }
    Ok(())
}

fn certificate_files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| unreadable_file_error(path, error))?;
    let mut files: Vec<_> = entries.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "crt"));
    files.sort();
    if files.is_empty() {
        return Err(unreadable_file_error(path, "it has no file named *.crt; name a PEM file"));
    }
    Ok(files)
}

fn to_time(unix_seconds: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(unix_seconds.try_into().unwrap_or(0))
}

fn all_names(info: &CertificateInfo) -> Vec<String> {
    info.names.iter().cloned().chain(info.ip_addresses.iter().map(ToString::to_string)).collect()
}

fn usages(info: &CertificateInfo) -> Vec<&'static str> {
    if info.is_ca {
        return vec!["CA"];
    }
    let server = info.allows_server_auth.then_some("serverAuth");
    server.into_iter().chain(info.allows_client_auth.then_some("clientAuth")).collect()
}

/// What the certificate's names mean to a node with default settings.
fn describe_holder(info: &CertificateInfo) -> String {
    if info.is_ca {
        let ensemble = info.ensemble();
        return ensemble.map_or("a CA".to_owned(), |name| format!("a CA of the ensemble {name}"));
    }
    let describe = |name: EnsembleName| match name.holder {
        NameHolder::Node => Some(format!("a node of the ensemble {}", name.ensemble)),
        NameHolder::User(user) => {
            Some(format!("the user {user} of the ensemble {}", name.ensemble))
        }
        NameHolder::Authority => None,
    };
    let names = info.dns_names.iter().filter_map(|name| EnsembleName::parse(name));
    let holders: Vec<_> = names.filter_map(describe).collect();
    match (holders.is_empty(), info.names.is_empty()) {
        (false, _) => holders.join(", "),
        (true, false) => "the node or user with one of its names in Tls.NodeNames, Tls.Admins or \
                          `zabkeeper user certificate-names`"
            .to_owned(),
        (true, true) => "nobody: it has no DNS or URI name, and the CN does not count".to_owned(),
    }
}

fn describe_validity(start: SystemTime, end: SystemTime, now: SystemTime) -> String {
    let state = match end.duration_since(now) {
        Err(_) => "EXPIRED".to_owned(),
        Ok(_) if now < start => "NOT VALID YET".to_owned(),
        Ok(left) => format!("{} left", pluralize(left.as_secs() / SECONDS_PER_DAY, "day")),
    };
    format!("{} to {} ({state})", format_time(start), format_time(end))
}

fn table(file: &Path, info: &CertificateInfo) -> Vec<Vec<String>> {
    let (start, end) = (to_time(info.not_before), to_time(info.not_after));
    let rows = [
        ("file", file.display().to_string()),
        ("holder", describe_holder(info)),
        ("names", all_names(info).join(" ")),
        ("valid", describe_validity(start, end, SystemTime::now())),
        ("usages", usages(info).join(" ")),
        ("subject", info.subject.clone()),
        ("issuer", info.issuer.clone()),
    ];
    let rows = rows.into_iter().filter(|(_, value)| !value.is_empty());
    rows.map(|(name, value)| vec![name.to_owned(), value]).collect()
}

fn certificate_json(file: &Path, info: &CertificateInfo) -> Value {
    json!({
        "path": file.to_string_lossy(),
        "ensemble": info.ensemble(),
        "names": all_names(info),
        "starts_at_ms": unix_millis(to_time(info.not_before)),
        "expires_at_ms": unix_millis(to_time(info.not_after)),
        "usages": usages(info),
        "subject": info.subject,
        "issuer": info.issuer,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_outside_its_validity_stands_out() {
        let day = |number: i64| to_time(number * SECONDS_PER_DAY as i64);
        let describe = |now| describe_validity(day(1), day(4), day(now));
        assert_eq!(describe(2), "1970-01-02 00:00 UTC to 1970-01-05 00:00 UTC (2 days left)");
        assert!(describe(0).ends_with("(NOT VALID YET)") && describe(5).ends_with("(EXPIRED)"));
    }
}
