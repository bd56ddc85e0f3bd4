//! Tests of TLS, users and roles with real processes.

mod admin_port;
mod admin_port_defaults;
mod backup;
pub(crate) mod certificates;
mod certs_command;
mod client_commands;
mod clients;
mod console;
mod dev_command;
mod handshake_storm;
mod load;
mod member_commands;
mod migration;
mod node_token;
mod openssl;
mod peers;
mod refusals;
mod tunnel;
mod user_commands;

use crate::cli_support::{DevEnsemble, RunOutput, run_with_input, to_run_output};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use zabkeeper_proto::client::{ClientRequest, encode_request};
use zabkeeper_server::certs::{Authority, Validity};
use zabkeeper_tree::api::Op;

/// An ensemble of `zabkeeper dev --tls`. Its methods without a TLS directory act as `admin`.
pub(crate) struct SecureEnsemble(DevEnsemble);

impl SecureEnsemble {
    pub(crate) fn start(args: &[&str]) -> Self {
        Self(DevEnsemble::start(&[&["--tls"], args].concat()))
    }

    /// The directory that contains `authority/`, `certs/`, and the files of the nodes.
    pub(crate) fn dir(&self) -> &Path {
        Path::new(self.ready_event["data_dir"].as_str().expect("a directory"))
    }

    /// The TLS directory of `node`, of `admin`, or of a user that a test has added.
    pub(crate) fn tls_dir(&self, name: &str) -> PathBuf {
        self.dir().join("certs").join(name)
    }

    pub(crate) fn authority(&self) -> Authority {
        Authority::load(&self.dir().join("authority")).expect("the CA of dev")
    }

    /// Issues a certificate, without a record for its user. Returns its directory.
    pub(crate) fn issue_client(&self, name: &str) -> PathBuf {
        let credentials = self.authority().issue_client(name, Validity::client());
        credentials.and_then(|it| it.write(&self.tls_dir(name))).expect("a certificate");
        self.tls_dir(name)
    }

    /// Adds a user with a token, and a role of the same name with grants like `read,write:/app`.
    /// Returns the directory with the token.
    pub(crate) fn add_user(&self, name: &str, grants: &[&str]) -> PathBuf {
        let dir = self.tls_dir(name);
        self.succeed(&[&["role", "add", name], grants].concat());
        self.succeed(&["user", "add", name, "--role", name, "--out", path_str(&dir)]);
        dir
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub(crate) fn succeed(&self, args: &[&str]) -> String {
        expect_success(self.run(args))
    }

    /// A command with the credentials in `tls_dir`. With an empty path, it uses plain text.
    pub(crate) fn command_as(&self, tls_dir: &Path, args: &[&str]) -> Command {
        let mut command = self.command(args);
        command.env("ZABKEEPER_TLS", tls_dir);
        command
    }

    pub(crate) fn run_as(&self, tls_dir: &Path, args: &[&str]) -> RunOutput {
        to_run_output(&run_with_input(&mut self.command_as(tls_dir, args), b""))
    }
}

impl Deref for SecureEnsemble {
    type Target = DevEnsemble;

    fn deref(&self) -> &DevEnsemble {
        &self.0
    }
}

fn encode(op: Op) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_request(&ClientRequest { id: 1, timeout_ms: 0, op }, &mut bytes);
    bytes
}

pub(crate) fn path_str(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// Returns the stdout of a command that must have succeeded.
#[track_caller]
pub(crate) fn expect_success(output: RunOutput) -> String {
    assert_eq!(output.exit_code, 0, "{output:#?}");
    output.stdout
}

/// Checks the exit code of a command, and that its stderr contains `message`.
#[track_caller]
pub(crate) fn expect_failure(output: &RunOutput, exit_code: i32, message: &str) {
    let is_expected = output.exit_code == exit_code && output.stderr.contains(message);
    assert!(is_expected, "expected exit code {exit_code} and {message:?}: {output:#?}");
}
