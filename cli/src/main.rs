//! The `zabkeeper` program: a command-line interface for nodes and clients. See `zabkeeper --help`.
//! It may depend on every library. Begin with `command_line.rs`, which leads to `commands/`.

// `println!` and `eprintln!` panic if the stream is closed. Use the functions of `output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod acl;
mod admin_http;
mod certs_dir;
mod command_line;
mod commands;
mod config;
mod connect_string;
mod duration;
mod env;
mod exit;
mod files;
mod gometa_flags;
mod habits;
mod keys;
mod local_ensemble;
mod main_help;
mod nonblocking_writer;
mod options;
mod output;
mod signals;
mod tls_options;
mod value;

use clap::CommandFactory;
use command_line::{Cli, Command};
use commands::repl::ProgramSyntax;
use commands::{
    access, backup, bench, certs, dev, export, generate, history, import, kv, leader, load, lock,
    member, repl, server, session, status, txn, undelete, upgrade, watch, zookeeper,
};
use exit::{Failure, USAGE_ERROR};
use signals::StopSignals;
use std::io::{self, Write};
use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == lock::guard::PROCESS_NAME) {
        return lock::guard::main(&std::env::args_os().skip(1).collect::<Vec<_>>());
    }
    // Long-running commands collect signals from the start, because a request to stop may arrive
    // before the command line is parsed.
    let is_long_running =
        std::env::args_os().nth(1).is_some_and(|word| word == "server" || word == "dev");
    let signals = is_long_running.then(StopSignals::install);
    let signals = move || signals.unwrap_or_else(StopSignals::install);
    let cli = match gometa_flags::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return print_clap_error(&error),
    };
    zabkeeper_runtime_mio::storage::enable_heap_trim();
    let result = match cli.command {
        Command::Server(args) => return server::run(&args, signals()),
        Command::Dev(args) => dev::run(&args, signals()),
        Command::Client(args) => repl::run(&args, program_syntax()),
        Command::Get(args) => kv::get::run(&args),
        Command::Set(args) => kv::set::run(&args),
        Command::Add(args) => kv::add::run(&args),
        Command::Cas(args) => kv::cas::run(&args),
        Command::Txn(args) => txn::run(&args),
        Command::Delete(args) => kv::delete::run(&args),
        Command::List(args) => kv::list::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Watch(args) => watch::run(&args),
        Command::Lock(args) => lock::run_lock(&args),
        Command::Elect(args) => lock::run_elect(&args),
        Command::Register(args) => lock::register::run(&args),
        Command::Session(args) => session::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Top(args) => load::top::run(&args),
        Command::Du(args) => load::du::run(&args),
        Command::Member(args) => member::run(&args),
        Command::Leader(args) => leader::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Certs(args) => certs::run(&args),
        Command::User(args) => access::user::run(&args),
        Command::Role(args) => access::role::run(&args),
        Command::Access(args) => access::mode::run(&args),
        Command::History(args) => history::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Undelete(args) => undelete::run(&args),
        Command::Restore(args) => backup::restore::run(&args),
        Command::Recover(args) => backup::recover::run(&args),
        Command::Inspect(args) => backup::inspect::run(&args),
        Command::Export(args) => export::run(&args),
        Command::Import(args) => import::run(&args),
        Command::ZooKeeper(args) => zookeeper::run(&args),
        Command::Completions(args) => generate::print_completions(&args, Cli::command()),
        Command::ManPages(args) => generate::write_man_pages(&args, Cli::command()),
    };
    // Flush the output here, so that an error is reported, for example if the disk is full.
    match result.and_then(|()| Ok(io::stdout().flush()?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn program_syntax() -> ProgramSyntax {
    ProgramSyntax {
        command: Cli::command(),
        is_valid_command_line: |line| gometa_flags::parse(line).is_ok(),
    }
}

/// Prints the help text or an error in the command line, and returns the exit code.
fn print_clap_error(error: &clap::Error) -> ExitCode {
    let printed = error.print().and_then(|()| io::stdout().flush());
    match printed {
        // An invalid command line leads to this exit code even if the message cannot be printed.
        _ if error.use_stderr() => ExitCode::from(USAGE_ERROR),
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failure::from(error).report(),
    }
}
