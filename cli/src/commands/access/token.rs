//! Creates a token, and hands it to the user. The ensemble stores only its digest, so the token
//! must not be lost once the ensemble may have accepted it.

use crate::certs_dir::{TOKEN_FILE, check_target};
use crate::exit::{Failure, OUTCOME_UNKNOWN, OUTPUT_FAILED, unreadable_file_error};
use crate::options::ConnectOptions;
use crate::output::{self, OutputFormat};
use clap::Args;
use serde_json::json;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use zabkeeper_client::parts::tls::{TlsFile, digest_token, format_token, generate_token};
use zabkeeper_core::types::Revision;
use zabkeeper_server::certs::{CA_FILE, StagedFile, create_private_dir};
use zabkeeper_tree::api::{AccessName, TokenDigest};

/// Has a new token until the ensemble has accepted it, while clients still use the old one.
const PENDING_TOKEN_FILE: &str = "token.new";

#[derive(Args, Debug)]
pub(super) struct TokenOutput {
    /// Write the token and ca.crt into this directory for --tls, instead of printing the token
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Replace the token and ca.crt in that directory. The old token stays valid until it is revoked
    #[arg(long, requires = "out")]
    force: bool,
}

/// A client's directory, in which a token waits for the ensemble's answer.
struct PendingDir<'a> {
    dir: &'a Path,
    /// The files and the directory that did not exist before, in the order of their removal.
    created: Vec<PathBuf>,
    /// Replaces an existing `ca.crt` only with the token, because the old token may need that file.
    new_ca_file: Option<StagedFile>,
}

impl<'a> PendingDir<'a> {
    fn write(
        dir: &'a Path,
        token: &str,
        force: bool,
        connect: &ConnectOptions,
    ) -> Result<Self, Failure> {
        check_target(dir, &[TOKEN_FILE], force)?;
        let (pending_file, ca_file) = (dir.join(PENDING_TOKEN_FILE), dir.join(CA_FILE));
        if pending_file.exists() {
            let problem = "an earlier command has left this token, which may be valid; rename the \
                           file to token, or delete it";
            return Err(unreadable_file_error(&pending_file, problem));
        }
        let has_ca_file = ca_file.exists();
        let ca_pem = if has_ca_file && !force { None } else { Some(read_own_ca(connect)?) };
        let mut created = vec![pending_file.clone()];
        created.extend([ca_file.clone(), dir.to_owned()].into_iter().filter(|it| !it.exists()));
        create_private_dir(dir)?;
        let mut new_ca_file = ca_pem.map(|pem| StagedFile::public(&ca_file, &pem)).transpose()?;
        if let Some(file) = new_ca_file.take_if(|_| !has_ca_file) {
            file.commit()?;
        }
        // Staging it for the final name gives the file the owner of the token that it replaces.
        let staged = StagedFile::secret(&dir.join(TOKEN_FILE), &format!("{token}\n"))?;
        staged.with_target(&pending_file).commit()?;
        Ok(Self { dir, created, new_ca_file })
    }

    fn accept(&self) -> io::Result<()> {
        fs::rename(self.dir.join(PENDING_TOKEN_FILE), self.dir.join(TOKEN_FILE))
    }

    /// Errors are ignored: a token that the ensemble has refused is no secret.
    fn discard(&self) {
        for path in &self.created {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }

    /// Keeps a token that may be valid, but never in place of one that is.
    fn keep_unconfirmed(&self) -> String {
        let dir = self.dir.display();
        let ca_hint = if self.new_ca_file.is_some() { ". Its ca.crt was not replaced" } else { "" };
        if !self.dir.join(TOKEN_FILE).exists() && self.accept().is_ok() {
            return format!(
                "The token is in {dir}; test it with `zabkeeper access --tls {dir}`{ca_hint}"
            );
        }
        format!(
            "If the user has a new token, rename {dir}/{PENDING_TOKEN_FILE} to {TOKEN_FILE}{ca_hint}"
        )
    }
}

fn read_own_ca(connect: &ConnectOptions) -> Result<String, Failure> {
    let Some(settings) = connect.tls_settings()? else {
        return Err(Failure::usage("--out copies ca.crt from the directory of --tls; add --tls"));
    };
    let file = settings.dir.join(CA_FILE);
    let bytes = fs::read(&file).map_err(|error| unreadable_file_error(&file, error))?;
    let text = TlsFile::from_bytes(&file, bytes).text();
    if text.contains("PRIVATE KEY") {
        let problem = "it contains a private key, which must not be copied; remove the key from it";
        return Err(unreadable_file_error(&file, problem));
    }
    Ok(text)
}

/// `register` sends the digest of the new token to the ensemble, and returns the token's id.
pub(super) fn issue(
    user: &AccessName,
    target: &TokenOutput,
    connect: &ConnectOptions,
    register: impl FnOnce(TokenDigest) -> Result<Revision, Failure>,
) -> Result<(), Failure> {
    let token = generate_token();
    let text = format_token(&token);
    let digest = digest_token(&token);
    let Some(dir) = &target.out else {
        return match register(digest) {
            Ok(id) => print_token(user, Some(id), &text, connect.output),
            Err(failure) if failure.code == OUTCOME_UNKNOWN => {
                print_token(user, None, &text, connect.output)?;
                Err(with_remedy(failure, "If it was made, the printed token is valid"))
            }
            Err(failure) => Err(failure),
        };
    };
    let pending = PendingDir::write(dir, &text, target.force, connect)?;
    let id = match register(digest) {
        Ok(id) => id,
        Err(failure) if failure.code == OUTCOME_UNKNOWN => {
            return Err(with_remedy(failure, &pending.keep_unconfirmed()));
        }
        Err(failure) => {
            pending.discard();
            return Err(failure);
        }
    };
    pending.accept().map_err(|error| {
        let file = dir.join(PENDING_TOKEN_FILE);
        let text = format!("{} has the valid token, but cannot be renamed", file.display());
        Failure::new(OUTPUT_FAILED, format_args!("{text} to {TOKEN_FILE}: {error}"))
    })?;
    pending.new_ca_file.map(StagedFile::commit).transpose().map_err(|error| {
        with_remedy(error.into(), "The new token is in place; copy ca.crt beside it")
    })?;
    Ok(print_dir(user, id, dir, connect.output)?)
}

fn with_remedy(failure: Failure, remedy: &str) -> Failure {
    Failure::new(failure.code, format_args!("{}. {remedy}", failure.message))
}

/// `id` is `None` if the ensemble has not answered.
fn print_token(
    user: &AccessName,
    id: Option<Revision>,
    token: &str,
    format: OutputFormat,
) -> Result<(), Failure> {
    let id = id.map(Revision::get);
    let line = match format {
        OutputFormat::Text => token.to_owned(),
        OutputFormat::Json => {
            let name = user.as_str();
            json!({"user": name, "revision": id, "token_id": id, "token": token}).to_string()
        }
    };
    let mut out = io::stdout().lock();
    // Unlike elsewhere, a closed pipe is an error, because nobody can show the token again.
    writeln!(out, "{line}").and_then(|()| out.flush()).map_err(|error| {
        let remedy =
            format!("revoke the last token in `zabkeeper user show {user}`, and add another");
        Failure::new(OUTPUT_FAILED, format_args!("cannot write the token: {error}; {remedy}"))
    })?;
    if let (Some(id), OutputFormat::Text) = (id, format) {
        output::print_stderr(format_args!(
            "zabkeeper: token {id} of {user} is shown only once. Save it as the file {TOKEN_FILE} \
             beside {CA_FILE}, and name their directory with --tls"
        ));
    }
    Ok(())
}

fn print_dir(user: &AccessName, id: Revision, dir: &Path, format: OutputFormat) -> io::Result<()> {
    let (id, path) = (id.get(), dir.to_string_lossy());
    let mut out = io::stdout().lock();
    match format {
        OutputFormat::Text => writeln!(
            out,
            "Wrote {}: token {id} of {user}. Copy the directory to the client, and name it with --tls.",
            output::escape_controls(&path)
        ),
        OutputFormat::Json => {
            let name = user.as_str();
            output::print_json(
                &mut out,
                json!({"user": name, "revision": id, "token_id": id, "path": path}),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::REFUSED;
    use crate::options::DEFAULT_TIMEOUT;
    use crate::tls_options::TlsArgs;
    use zabkeeper_client::parse_token;

    /// Returns the digest that was sent, and the error message.
    fn issue_and_fail(base: &Path, exit_code: u8) -> (TokenDigest, String) {
        fs::write(base.join(CA_FILE), "the CA").unwrap();
        let connect = ConnectOptions {
            endpoints: None,
            config: None,
            tls: TlsArgs { dir: Some(base.to_owned()), server_name: None },
            timeout: DEFAULT_TIMEOUT,
            has_explicit_timeout: false,
            output: OutputFormat::Text,
        };
        let target = TokenOutput { out: Some(base.join("out")), force: true };
        let mut sent = None;
        let failure = issue(&"billing".parse().unwrap(), &target, &connect, |digest| {
            assert_eq!(
                stored_digest(base, PENDING_TOKEN_FILE),
                digest,
                "it is sent before it is safe"
            );
            sent = Some(digest);
            Err(Failure::new(exit_code, "failed"))
        });
        (sent.unwrap(), failure.unwrap_err().message)
    }

    fn stored_digest(base: &Path, name: &str) -> TokenDigest {
        digest_token(
            &parse_token(&fs::read_to_string(base.join("out").join(name)).unwrap()).unwrap(),
        )
    }

    #[test]
    fn a_token_is_kept_if_it_may_be_valid() {
        let dir = tempfile::tempdir().unwrap();
        let base = dir.path();
        issue_and_fail(base, REFUSED);
        assert!(!base.join("out").exists());

        let (first, message) = issue_and_fail(base, OUTCOME_UNKNOWN);
        assert!(message.contains("test it with `zabkeeper access --tls"), "{message}");
        issue_and_fail(base, REFUSED);
        assert_eq!(fs::read_dir(base.join("out")).unwrap().count(), 2);

        let (second, message) = issue_and_fail(base, OUTCOME_UNKNOWN);
        assert!(message.contains("token.new to token"), "{message}");
        assert_eq!(stored_digest(base, TOKEN_FILE), first);
        assert_eq!(stored_digest(base, PENDING_TOKEN_FILE), second);
    }
}
