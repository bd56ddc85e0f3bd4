//! Creates shell completions and man pages from the command definitions.

use crate::command_line::{Cli, CompletionsArgs, ManPagesArgs};
use crate::exit::Failure;
use clap::{Command, CommandFactory};
use clap_mangen::Man;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

pub(crate) fn print_completions(args: &CompletionsArgs) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "zabkeeper", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

pub(crate) fn write_man_pages(args: &ManPagesArgs) -> Result<(), Failure> {
    let dir = &args.dir;
    let mut program = Cli::command().disable_help_subcommand(true);
    program.build();
    fs::create_dir_all(dir).and_then(|()| write_pages(&program, dir)).map_err(|error| {
        let dir = dir.display();
        Failure::usage(format_args!("the man pages cannot be written to {dir}: {error}"))
    })
}

/// Writes the man page of a command, and those of its subcommands.
fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    let man = Man::new(command.clone());
    let mut page = Vec::new();
    man.render(&mut page)?;
    // In man pages, `.nf` preserves the line breaks, which the examples need.
    let page = String::from_utf8_lossy(&page).replace("\n.SH EXTRA\n", "\n.SH NOTES\n.nf\n");
    fs::write(dir.join(man.get_filename()), page)?;
    command.get_subcommands().try_for_each(|command| write_pages(command, dir))
}
