//! The text of `zabkeeper --help`. Clap cannot put commands under headings.

use clap::Command;
use std::fmt::Write as _;

const START_HERE: &str = "\
Start here, in two terminals:
  zabkeeper dev                      # three nodes on this machine, nothing to configure
  zabkeeper set answer 42            # write through any node
  zabkeeper get answer               # read it back, through any other
  zabkeeper status                   # the leader, and the progress of all nodes
Or, where ZooKeeper runs:
  zabkeeper zookeeper check zoo.cfg  # could Zabkeeper take over? Changes nothing";

const COMMAND_GROUPS: [(&str, &[&str]); 9] = [
    ("Run nodes", &["dev", "server"]),
    ("Replace ZooKeeper", &["zookeeper"]),
    ("Keys", &["get", "set", "add", "cas", "txn", "delete", "list", "watch", "client"]),
    ("Locks and services", &["lock", "elect", "register"]),
    ("Diagnose", &["status", "session", "top", "du", "history", "bench"]),
    ("Members", &["member", "leader", "upgrade"]),
    ("Backups", &["backup", "restore", "undelete", "recover", "inspect", "export", "import"]),
    ("Security", &["certs", "user", "role", "access"]),
    ("Help", &["help", "completions", "man-pages"]),
];

pub(crate) fn with_grouped_commands(program: Command) -> Command {
    // Building adds the command `help`.
    let mut built = program.clone();
    built.build();
    let style = *program.get_styles().get_header();
    let mut template = format!("{{about}}\n\n{START_HERE}\n\n{{usage-heading}} {{usage}}\n");
    for (heading, names) in COMMAND_GROUPS {
        let _ = write!(template, "\n{style}{heading}:{style:#}\n");
        for command in names.iter().filter_map(|name| built.find_subcommand(name)) {
            template += &row(command);
        }
    }
    let _ = write!(template, "\n{style}Options:{style:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

fn row(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let aliases = match command.get_visible_aliases().collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        [alias] => format!(" [alias: {alias}]"),
        aliases => format!(" [aliases: {}]", aliases.join(", ")),
    };
    format!("  {:<13}{about}{aliases}\n", command.get_name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::Cli;
    use crate::gometa_flags::parse;
    use clap::CommandFactory;

    #[test]
    fn every_command_is_in_one_group() {
        let mut program = Cli::command();
        program.build();
        let mut commands: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<_> =
            COMMAND_GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
    }

    #[test]
    fn every_way_to_the_help_begins_like_the_readme() {
        let readme = include_str!("../../README.md").replace('\n', " ");
        for line in ["", "-h", "--help", "-help", "help"] {
            let words = ["zabkeeper"].into_iter().chain(line.split_whitespace());
            let help = parse(words.map(Into::into)).unwrap_err().to_string();
            let (sentence, rest) = help.split_once("\n\n").unwrap();
            assert!(readme.contains(&sentence.replace('\n', " ")), "{line}: {sentence}");
            assert!(rest.starts_with("Start here") && rest.contains("\nKeys:\n  get "), "{help}");
        }
    }
}
