//! Creates shell completions and man pages from the command definitions.

use crate::exit::Failure;
use clap::{Args, Command};
use clap_mangen::Man;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  zabkeeper completions bash > ~/.local/share/bash-completion/completions/zabkeeper
  zabkeeper completions fish > ~/.config/fish/completions/zabkeeper.fish
  zabkeeper completions zsh > ~/.zfunc/_zabkeeper    # a directory in $fpath

Start a new shell to use the script.")]
pub(crate) struct CompletionsArgs {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  zabkeeper man-pages ~/.local/share/man/man1    # then: man zabkeeper-get")]
pub(crate) struct ManPagesArgs {
    /// The directory for the pages; created if it does not exist
    pub(crate) dir: PathBuf,
}

pub(crate) fn print_completions(
    args: &CompletionsArgs,
    mut program: Command,
) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut program, "zabkeeper", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

pub(crate) fn write_man_pages(args: &ManPagesArgs, program: Command) -> Result<(), Failure> {
    let dir = &args.dir;
    let mut program = program.disable_help_subcommand(true);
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
