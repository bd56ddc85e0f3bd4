//! The `zabkeeper` program: a command-line interface for nodes and clients. See `zabkeeper --help`.

// `println!` and `eprintln!` panic if the stream is closed. Use the functions of `output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod allocator;
mod args;
mod atomic_file;
mod backup;
mod bench;
mod cas;
mod complete;
mod connect;
mod dev;
mod download;
mod duration;
mod exec;
mod exit;
mod export;
mod generate;
mod hold;
mod import;
mod inspect;
mod interactive;
mod lines;
mod member;
mod notify;
mod output;
mod recover;
mod server;
mod session;
mod sink;
mod spelling;
mod status;
mod steps;
mod stop;
mod tree;
mod txn;
mod value;
mod variable;
mod watch;
mod words;

use args::Command;
use exit::{Failure, USAGE};
use std::io::{self, Write};
use std::process::ExitCode;
use stop::Held;

fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == hold::guard::NAME) {
        return hold::guard::main(&std::env::args_os().skip(1).collect::<Vec<_>>());
    }
    // Long-running commands collect signals from the start, because a request to stop may arrive
    // before the command line is parsed.
    let long = std::env::args_os().nth(1).is_some_and(|word| word == "server" || word == "dev");
    let held = long.then(Held::now);
    let held = move || held.unwrap_or_else(Held::now);
    let cli = match spelling::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return explain(&error),
    };
    let result = match cli.command {
        Command::Server(args) => return server::run(&args, held()),
        Command::Dev(args) => dev::run(&args, held()),
        Command::Client(args) => interactive::run(&args),
        Command::Get(args) => tree::get(&args),
        Command::Set(args) => tree::set(&args),
        Command::Add(args) => tree::add(&args),
        Command::Cas(args) => cas::run(&args),
        Command::Txn(args) => txn::run(&args),
        Command::Delete(args) => tree::delete(&args),
        Command::List(args) => tree::list(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Watch(args) => watch::run(&args),
        Command::Lock(args) => hold::lock(&args),
        Command::Elect(args) => hold::elect(&args),
        Command::Register(args) => hold::register(&args),
        Command::Session(args) => session::run(&args),
        Command::Status(args) => status::run(&args),
        Command::Member(args) => member::run(&args),
        Command::Leader(args) => member::leader(&args),
        Command::Upgrade(args) => member::upgrade(&args),
        Command::Backup(args) => backup::backup(&args),
        Command::Restore(args) => backup::run_restore(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Inspect(args) => inspect::run(&args),
        Command::Export(args) => export::export(&args),
        Command::Import(args) => import::import(&args),
        Command::Completions(args) => generate::completions(&args),
        Command::ManPages(args) => generate::man_pages(&args),
    };
    // Flush the output here, so that an error is reported, for example if the disk is full.
    match result.and_then(|()| Ok(io::stdout().flush()?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Prints the help text or an error in the command line, and returns the exit code.
fn explain(error: &clap::Error) -> ExitCode {
    let said = error.print().and_then(|()| io::stdout().flush());
    match said {
        // An invalid command line leads to this exit code even if the message cannot be printed.
        _ if error.use_stderr() => ExitCode::from(USAGE),
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => Failure::from(error).report(),
    }
}
