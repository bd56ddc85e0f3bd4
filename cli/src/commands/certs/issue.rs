//! `certs init`, `certs node` and `certs client`.

use super::args::IssueArgs;
use super::report::{Report, warn_if_outlives_ca};
use crate::certs_dir::{CertsDir, check_target};
use crate::exit::Failure;
use crate::output::shell_quote;
use std::fs;
use std::path::Path;
use zabkeeper_server::certs::{Authority, CA_FILE, Subject, Validity};
use zabkeeper_tree::api::AccessName;

pub(super) fn init(
    base: &CertsDir,
    ensemble: &AccessName,
    args: &IssueArgs,
) -> Result<(), Failure> {
    let _lock = base.lock();
    let files = [base.key_file(), base.ca_file()];
    if let Some(file) = files.iter().find(|file| !args.force && file.symlink_metadata().is_ok()) {
        return Err(Failure::usage(format_args!(
            "{} exists already. `zabkeeper certs replace-ca` replaces the CA of a running \
             ensemble; --force discards the CA for good",
            file.display()
        )));
    }
    let validity = args.valid_for.map_or_else(Validity::authority, Validity::from_now);
    let authority = Authority::create_with_validity(ensemble.as_str(), validity)?;
    base.save(&authority)?;
    let report = Report(args.output);
    report.authority(&base.key_file(), &authority)?;
    report.ca_file(&base.ca_file())?;
    let option = base.option();
    Ok(report.advice(&format!(
        "Anybody with ca.key can become admin. Keep it off the nodes, and keep a copy. Next:\n  \
         zabkeeper certs node{option}\n  zabkeeper certs client admin{option}"
    ))?)
}

pub(super) fn issue(
    base: &CertsDir,
    subject: Subject,
    out: Option<&Path>,
    args: &IssueArgs,
) -> Result<(), Failure> {
    let _lock = base.lock();
    let authority = base.load()?;
    let validity = match (args.valid_for, &subject) {
        (Some(lifetime), _) => Validity::from_now(lifetime),
        (None, Subject::Node(_)) => Validity::node(),
        (None, _) => Validity::client(),
    };
    let credentials = authority.issue(subject, validity)?;
    let subject = &credentials.subject;
    let dir = out.map_or_else(|| base.dir_of(subject), Path::to_owned);
    let mut files = vec![subject.certificate_file(), subject.key_file()];
    if fs::read(dir.join(CA_FILE)).is_ok_and(|old| old != credentials.ca_pem.as_bytes()) {
        files.push(CA_FILE);
    }
    check_target(&dir, &files, args.force)?;
    credentials.write(&dir)?;
    warn_if_outlives_ca(&credentials, &authority);
    let report = Report(args.output);
    report.credentials(&dir, &credentials)?;
    let advice = match subject {
        Subject::Client(user) => client_advice(user, &dir),
        _ => node_advice(authority.ensemble()),
    };
    Ok(report.advice(&advice)?)
}

fn node_advice(ensemble: &str) -> String {
    let ensemble = match ensemble {
        "main" => String::new(),
        other => format!(r#", "Ensemble": "{other}""#),
    };
    format!(
        r#"Copy its three files beside each node's configuration file, and add to that file:
  "Tls": {{"Ca": "ca.crt", "Cert": "node.crt", "Key": "node.key"{ensemble}}}
If the ensemble already runs without TLS, begin with "Mode": "allow"."#
    )
}

fn client_advice(user: &AccessName, dir: &Path) -> String {
    let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let usage = format!(
        "Copy the directory to the client, and name it with --tls or:\n  export ZABKEEPER_TLS={}",
        shell_quote(&absolute.to_string_lossy())
    );
    if user.as_str() == AccessName::ADMIN {
        return usage;
    }
    format!(
        "{usage}\nWith `access on`, the user needs a role. As admin, run:\n  \
         zabkeeper user add {user} --no-token --role ROLE"
    )
}
