//! Checks that scripts for the command line and the admin port of earlier releases still work.

use crate::archive;
use crate::cli_support::{BUILT, run_with_input, to_run_output, wait_until};
use crate::data::fixtures;
use crate::releases::{RELEASES, RELEASES_WITHOUT_SCRIPTS, built_releases, released};
use crate::support::{TestEnsemble, TestNode, spare_host};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// This script expects feature level 3, but a new ensemble forms at the newest level. So it gets an
/// ensemble that release 0.2.0 has formed.
const LEVEL_3_SCRIPT: &str = "0.2.0/members.sh";
const LEVEL_3_DATA: &str = "0.2.0/3a04788/one-n1.data";

/// This script reads the metrics right after `zabkeeper set`.
const METRICS_SCRIPT: &str = "0.2.0/admin_port.py";

/// Held while a script runs, because all scripts use the same addresses.
static ADDRESSES: Mutex<()> = Mutex::new(());

/// Runs a script with its own node, in the environment that `lib.sh` requires.
fn run(script: &Path, program: &Path) {
    let mut ensemble = TestEnsemble::builder().nodes(1).program(program).build();
    if script.ends_with(LEVEL_3_SCRIPT) {
        let packed = fs::read(fixtures().join(LEVEL_3_DATA)).expect("an archive");
        archive::unpack(&packed, &ensemble[0].data_dir());
    }
    ensemble.start_all();
    ensemble.settled();
    if script.ends_with(LEVEL_3_SCRIPT) {
        let endpoint = ensemble.endpoint(0);
        wait_until("the node has replaced the address in the archive with its own", || {
            ensemble.run(&["member", "list"]).stdout.contains(&endpoint)
        });
    }
    run_against(&ensemble[0], script, &[]);
    ensemble.stop_all();
}

/// Runs a script with the node's program and credentials, and with further variables.
pub(crate) fn run_against(node: &TestNode, script: &Path, variables: &[(&str, &str)]) {
    let _addresses = ADDRESSES.lock().unwrap_or_else(PoisonError::into_inner);
    let program = &node.program;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (bin, work) = (dir.path().join("bin"), dir.path().join("work"));
    for made in [&bin, &work] {
        fs::create_dir(made).expect("a directory");
    }
    symlink(program, bin.join("gometa")).expect("a link to the program");
    if script.ends_with(METRICS_SCRIPT) && program != Path::new(BUILT) {
        write_metrics_wrapper(&bin.join("zabkeeper"), program);
    } else {
        symlink(program, bin.join("zabkeeper")).expect("a link to the program");
    }
    let path = std::env::var("PATH").expect("a PATH");
    let mut command = Command::new(interpreter(script).expect("a script"));
    command
        .arg(script)
        .current_dir(&work)
        .env("PATH", format!("{}:{path}", bin.display()))
        .env("HOST", spare_host().to_string())
        .env("ZABKEEPER_ENDPOINTS", &node.endpoint)
        .envs(node.credentials.iter().map(|dir| ("ZABKEEPER_TLS", dir)))
        .envs(variables.iter().copied());
    let ran = to_run_output(&run_with_input(&mut command, b""));
    assert_eq!(ran.exit_code, 0, "{}:\n{}", script.display(), ran.stderr);
}

fn interpreter(file: &Path) -> Option<&'static str> {
    match file.extension()?.to_str()? {
        "sh" => Some("sh"),
        "py" => Some("python3"),
        _ => None,
    }
}

/// The scripts directly in this directory of the fixtures.
fn scripts_in(dir: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(fixtures().join(dir)).expect("the directory of a release");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.retain(|file| interpreter(file).is_some() && !file.ends_with("lib.sh"));
    files.sort();
    assert!(!files.is_empty(), "{dir} has no scripts");
    files
}

/// Release 0.2.0 serves gauges from a cache for 250 ms. The wrapper lets that time pass after `set`.
fn write_metrics_wrapper(path: &Path, program: &Path) {
    let call = format!("'{}' \"$@\"", program.display());
    let text = format!("#!/bin/sh\n[ \"$1\" = set ] || exec {call}\n{call} && sleep 0.25\n");
    fs::write(path, text).expect("a script");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("its permissions");
}

fn run_all(release: &str, program: &Path) {
    if RELEASES_WITHOUT_SCRIPTS.contains(&release) {
        return;
    }
    for script in scripts_in(release) {
        run(&script, program);
    }
}

#[test]
fn scripts_written_for_releases_work() {
    for release in RELEASES {
        run_all(release, Path::new(BUILT));
    }
}

/// Proves that the scripts describe their release, and not a later build.
#[test]
#[ignore = "needs the previous release"]
fn scripts_work_with_the_program_of_their_release() {
    for release in built_releases() {
        run_all(release, &released(release));
    }
}
