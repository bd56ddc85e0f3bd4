//! The `zabkeeper` program: a command-line interface for nodes and clients. See `zabkeeper --help`.

// `println!` and `eprintln!` panic if the stream is closed. Use the functions of `output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod local_ensemble;
mod commands;
mod options;
mod command_line;
mod duration;
mod env;
mod exit;
mod gometa_flags;
mod keys;
mod nonblocking_writer;
mod output;
mod signals;
mod value;

use command_line::Command;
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
    let result = match cli.command {
        Command::Server(args) => return server::run(&args, signals()),
        Command::Dev(args) => dev::run(&args, signals()),
        Command::Client(args) => repl::run(&args),
        Command::Get(args) => keys::get(&args),
        Command::Set(args) => keys::set(&args),
        Command::Add(args) => keys::add(&args),
        Command::Cas(args) => cas::run(&args),
        Command::Txn(args) => txn::run(&args),
        Command::Delete(args) => keys::delete(&args),
        Command::List(args) => keys::list(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Watch(args) => watch::run(&args),
        Command::Lock(args) => lock::run_lock(&args),
        Command::Elect(args) => lock::run_elect(&args),
        Command::Register(args) => lock::run_register(&args),
        Command::Session(args) => session::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Member(args) => member::run(&args),
        Command::Leader(args) => member::run_leader(&args),
        Command::Upgrade(args) => member::run_upgrade(&args),
        Command::Backup(args) => backup::run_backup(&args),
        Command::Restore(args) => backup::run_restore(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Inspect(args) => inspect::run(&args),
        Command::Export(args) => export::run(&args),
        Command::Import(args) => import::run(&args),
        Command::Completions(args) => generate::print_completions(&args),
        Command::ManPages(args) => generate::write_man_pages(&args),
    };
    // Flush the output here, so that an error is reported, for example if the disk is full.
    match result.and_then(|()| Ok(io::stdout().flush()?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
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
