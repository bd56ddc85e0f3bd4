//! Interprets the sources, picks the newest server, and reads its state.

use super::progress::Progress;
use super::server_files::ServerFiles;
use super::summary::{ServerPosition, Summary};
use crate::commands::zookeeper::remote::{RemoteArgs, copy_tree};
use crate::exit::{Failure, OTHER_FAILURE};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use zabkeeper_tree::api::MAX_LARGE_VALUE_BYTES;
use zabkeeper_zookeeper::data_tree::DataTree;
use zabkeeper_zookeeper::files::{self, FileError, FileOpener, Problem};

const OMISSION_ADVICE: &str = "or leave this server out; you then lose the writes that only it \
                               has, which can include acknowledged ones unless the remaining \
                               servers are a majority of the voters";

/// Where the state comes from.
pub(super) enum StateSource {
    /// At least one server of an ensemble.
    Files(Vec<ServerFiles>),
    /// The connect string of a running server.
    Address(String),
}

/// The state of a server.
pub(super) struct SourceState {
    pub(super) tree: DataTree,
    /// The highest zxid that a client can have seen together with this state.
    pub(super) last_visible_zxid: i64,
}

impl StateSource {
    pub(super) fn new(sources: &[PathBuf], log_dirs: &[PathBuf]) -> Result<Self, Failure> {
        if let Some(address) = sources.iter().find_map(|source| as_address(source)) {
            if sources.len() > 1 || !log_dirs.is_empty() {
                return Err(Failure::usage(format_args!(
                    "{address} is a running server, so leave out other sources and --log-dir"
                )));
            }
            return Ok(Self::Address(address.to_owned()));
        }
        if !log_dirs.is_empty() && log_dirs.len() != sources.len() {
            return Err(Failure::usage("give --log-dir once for each source, in the same order"));
        }
        let find = |(index, source): (usize, &PathBuf)| {
            ServerFiles::find(source, log_dirs.get(index).map(PathBuf::as_path))
        };
        let servers = sources.iter().enumerate().map(find).collect::<Result<Vec<_>, _>>()?;
        check_distinct(&servers)?;
        Ok(Self::Files(servers))
    }

    /// The files and directories that must stay unchanged.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        match self {
            Self::Files(servers) => servers.iter().flat_map(ServerFiles::paths).collect(),
            Self::Address(_) => Vec::new(),
        }
    }
}

/// The `zoo.cfg` files of an ensemble usually name the same paths, each on its own machine.
fn check_distinct(servers: &[ServerFiles]) -> Result<(), Failure> {
    let mut sources_by_dir = BTreeMap::new();
    for server in servers {
        for dir in server.canonical_dirs()? {
            if let Some(other) = sources_by_dir.insert(dir.clone(), &server.source) {
                return Err(Failure::usage(format_args!(
                    "{} and {} both use {}; copy the files of each server to this machine, and \
                     name the copies",
                    other.display(),
                    server.source.display(),
                    dir.display()
                )));
            }
        }
    }
    Ok(())
}

fn as_address(source: &Path) -> Option<&str> {
    let text = source.to_str()?;
    let hosts = text.split_once('/').map_or(text, |(hosts, _chroot)| hosts);
    let (_, port) = hosts.rsplit_once(':')?;
    (port.parse::<u16>().is_ok() && !source.exists()).then_some(text)
}

/// Reads the tree of a running server.
pub(super) fn copy_server(
    address: &str,
    args: &RemoteArgs,
    allow_changes: bool,
    progress: &mut Progress,
    summary: &mut Summary,
) -> Result<SourceState, Failure> {
    let mut on_progress = |nodes| progress.report(format_args!("copying: {nodes} znodes"));
    let (tree, notes) = copy_tree(address, args, allow_changes, &mut on_progress)?;
    summary.source = address.to_owned();
    summary.warnings.extend(notes);
    Ok(SourceState { last_visible_zxid: tree.last_zxid(), tree })
}

/// Reads the files of the server that would win ZooKeeper's next election.
pub(super) fn read_newest(
    servers: &[ServerFiles],
    allow_changes: bool,
    progress: &mut Progress,
    summary: &mut Summary,
) -> Result<SourceState, Failure> {
    let state =
        pick_newest(servers, summary).and_then(|server| read(server, server, progress, summary));
    state.or_else(|error| {
        // The files of a running server can look damaged.
        check_unchanged(servers, allow_changes, summary)?;
        let lacks_logs = matches!(error.problem, Problem::NoLogs { .. });
        let hint = if lacks_logs { "\nname the directory of the logs with --log-dir" } else { "" };
        let advice = if servers.len() > 1 { format!("\n{OMISSION_ADVICE}") } else { String::new() };
        Err(multiline_failure(&format_args!("{error}{hint}{advice}")))
    })
}

/// Fails if a file of any server has changed since the command began.
pub(super) fn check_unchanged(
    servers: &[ServerFiles],
    allow_changes: bool,
    summary: &mut Summary,
) -> Result<(), Failure> {
    for server in servers {
        let Some(file) = server.changed_file()? else { continue };
        let cause = format!("{file} has changed meanwhile, so ZooKeeper is still running");
        if !allow_changes {
            let remedy = "stop all its servers, or use --allow-changes for a rehearsal";
            return Err(Failure::new(OTHER_FAILURE, format_args!("{cause}; {remedy}")));
        }
        summary.warnings.push(format!("{cause}; use this backup only for a rehearsal"));
    }
    Ok(())
}

fn pick_newest<'a>(
    servers: &'a [ServerFiles],
    summary: &mut Summary,
) -> Result<&'a ServerFiles, FileError> {
    if let [only] = servers {
        if only.current_epoch.is_some() {
            let text = "this is one server of an ensemble, and another one may have later writes; \
                        name the directories of all servers to get the newest";
            summary.warnings.push(text.to_owned());
        }
        return Ok(only);
    }
    let mut readable = Vec::new();
    let mut unreadable = Vec::new();
    for server in servers {
        match files::last_zxid(&server.names(), server) {
            Ok(last_zxid) => {
                let epoch = server.current_epoch.map_or(last_zxid >> 32, i64::from);
                let source = server.source.display().to_string();
                summary.servers.push(ServerPosition { source, epoch, last_zxid });
                readable.push((server, (epoch, last_zxid)));
            }
            Err(error) => unreadable.push((server, error)),
        }
    }
    // Of equal servers, `max_by_key` returns the last.
    let newest = readable.into_iter().rev().max_by_key(|(_, position)| *position);
    for (server, error) in unreadable {
        // A follower logs nothing of the snapshot that it gets from its leader.
        if let (Problem::NoLogs { next_zxid }, Some((_, (epoch, last_zxid)))) =
            (&error.problem, newest)
            && next_zxid - 1 == last_zxid
            && server.current_epoch.is_some_and(|own| i64::from(own) == epoch)
        {
            let source = server.source.display().to_string();
            summary.servers.push(ServerPosition { source, epoch, last_zxid });
            continue;
        }
        // Whatever its files contain, a server with a lower epoch loses the election.
        let epochs = server.current_epoch.zip(newest.map(|(_, (epoch, _))| epoch));
        let Some((epoch, _)) = epochs.filter(|(own, newest)| i64::from(*own) < *newest) else {
            return Err(error);
        };
        summary.warnings.push(format!(
            "skipped {}, whose epoch {epoch} is outdated, and whose files are unusable: {}",
            server.source.display(),
            error.problem
        ));
    }
    Ok(newest.expect("the command line has at least one source").0)
}

/// Reads the files of `server` through `opener`.
pub(super) fn read(
    server: &ServerFiles,
    opener: &dyn FileOpener,
    progress: &mut Progress,
    summary: &mut Summary,
) -> Result<SourceState, FileError> {
    let mut on_progress = |files::Progress { file, nodes, transactions, .. }: files::Progress<
        '_,
    >| {
        progress
            .report(format_args!("reading {file}: {nodes} znodes, {transactions} transactions"));
    };
    let (tree, report) =
        files::load(&server.names(), opener, MAX_LARGE_VALUE_BYTES, &mut on_progress)?;
    summary.source = server.source.display().to_string();
    summary.snapshot = report.snapshot;
    summary.logs = report.logs;
    summary.transactions = report.transactions;
    summary.warnings.extend(report.notes.iter().map(ToString::to_string));
    if summary.transactions == 0 && server.has_one_dir() && !server.is_configured {
        let text = "no transaction follows the snapshot; if the server has a dataLogDir, its later \
                    writes are missing, so name that directory with --log-dir";
        summary.warnings.push(text.to_owned());
    }
    // A new leader shows the first zxid of its epoch, although no transaction has this zxid.
    let epoch_start = i64::from(server.current_epoch.unwrap_or(0)) << 32;
    Ok(SourceState { last_visible_zxid: tree.last_zxid().max(epoch_start), tree })
}

/// Prints all lines but the last, which becomes the message.
pub(super) fn multiline_failure(error: &impl fmt::Display) -> Failure {
    Failure::usage_of_several(&error.to_string().lines().collect::<Vec<_>>())
}
