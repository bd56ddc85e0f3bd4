//! The subcommands of the program, as the interactive client runs them.

use crate::habits;
use std::ffi::OsString;

/// The command line of the whole program, whose subcommands the user can type, too.
pub(crate) struct ProgramSyntax {
    pub(crate) command: clap::Command,
    /// Returns true for a valid command line, which begins with the program's name.
    pub(crate) is_valid_command_line: fn(Vec<OsString>) -> bool,
}

impl ProgramSyntax {
    /// True for lines that the client's own commands, which have no options, would refuse or
    /// misread. For example, zkCli's `create -e /a` would create the key `-e`.
    pub(super) fn needs_subcommand(&self, name: &str, words: &[String]) -> bool {
        let Some(command) = self.command.find_subcommand(name) else {
            return habits::is_foreign_command(name);
        };
        let operand_count = match command.get_name() {
            "set" | "add" => 2,
            "get" | "delete" | "list" => 1,
            _ => return false,
        };
        let Some(first) = words.first() else { return false };
        // zkCli's paths are absolute. Without one, the word is a key, as in earlier releases.
        let is_followed_by_path = words.get(1).is_some_and(|word| word.starts_with('/'));
        if is_followed_by_path && habits::is_foreign_option(command.get_name(), first) {
            return true;
        }
        match words.get(operand_count..) {
            None | Some([]) => false,
            Some([repetitions]) if repetitions.parse::<u32>().is_ok() => false,
            Some(extra) => is_option(first) || extra.iter().any(|word| is_option(word)),
        }
    }

    /// Adds `--output json` to the arguments of a subcommand, if it accepts this option and the
    /// user has not typed it.
    pub(super) fn with_json_output(&self, name: &str, words: &[String]) -> Vec<String> {
        // The option belongs to the innermost command, such as `add` in `user token add`.
        let mut command = self.command.find_subcommand(name);
        let mut depth = 0;
        while let Some(inner) = words.get(depth).and_then(|word| command?.find_subcommand(word)) {
            command = Some(inner);
            depth += 1;
        }
        let (commands, rest) = words.split_at(depth);
        let option = ["--output", "json"].map(str::to_owned);
        let all: Vec<String> = [commands, &option, rest].concat();
        let line = ["zabkeeper", name].into_iter().chain(all.iter().map(String::as_str));
        if (self.is_valid_command_line)(line.map(OsString::from).collect()) {
            all
        } else {
            words.to_vec()
        }
    }
}

fn is_option(word: &str) -> bool {
    word.starts_with('-') && word.trim_start_matches('-').starts_with(char::is_alphabetic)
}
