//! Helps users who type the commands of etcdctl or zkCli.
//!
//! Only command lines that are invalid as typed come here, so no habit can change the meaning of a
//! valid one.

mod table;
#[cfg(test)]
mod tests;

use crate::options::ConnectOptions;
use crate::output;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command, Error};
use std::collections::VecDeque;
use std::ffi::OsString;
use table::{
    ANY_COMMAND, EXTRA_ARGUMENT, FOREIGN_COMMANDS, HabitAction, MISSING_PROGRAM, TOP_LEVEL,
};

/// Rewrites a command line, including the program's name, in the syntax of `program`. Connection
/// options move behind the command. Returns an error with a hint for a habit that has no exact
/// equivalent. Other mistakes remain, so that clap reports them.
pub(crate) fn translate(program: &Command, words: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    let mut unread = VecDeque::from(words);
    let mut translator = CommandTranslator {
        command: program,
        connect_options: ConnectOptions::augment_args(Command::new("connect")),
        command_words: unread.pop_front().into_iter().collect(),
        command_names: Vec::new(),
        arguments: Vec::new(),
        positional_count: 0,
        is_after_double_dash: false,
        unread,
    };
    while translator.translate_next_word()? {}
    let CommandTranslator { command_words, arguments, unread, .. } = translator;
    Ok(command_words.into_iter().chain(arguments).chain(unread).collect())
}

/// True if `name` is the first word of a command of another tool.
pub(crate) fn is_foreign_command(name: &str) -> bool {
    !name.starts_with('-') && patterns(TOP_LEVEL).any(|it| is_same_word(it.first, name))
}

/// True if `word` is an option that another tool has for this command.
pub(crate) fn is_foreign_option(command: &str, word: &str) -> bool {
    let name = word.split_once('=').map_or(word, |(name, _)| name);
    name.starts_with('-') && patterns(command).any(|pattern| pattern.first == name)
}

/// One spelling from a row of the table.
struct CommandPattern {
    first: &'static str,
    second: Option<&'static str>,
    remedy: HabitAction,
}

fn patterns(command: &str) -> impl Iterator<Item = CommandPattern> {
    let rows = FOREIGN_COMMANDS.iter().filter(move |(commands, ..)| {
        commands.split('|').any(|name| name == command || name == ANY_COMMAND)
    });
    rows.flat_map(|&(_, spellings, remedy)| {
        spellings.split('|').map(move |spelling| match spelling.split_once(' ') {
            Some((first, second)) => CommandPattern { first, second: Some(second), remedy },
            None => CommandPattern { first: spelling, second: None, remedy },
        })
    })
}

/// The interactive client converts commands such as `getAcl` to lower case.
fn is_same_word(pattern: &str, word: &str) -> bool {
    if pattern.starts_with('-') { pattern == word } else { pattern.eq_ignore_ascii_case(word) }
}

struct CommandTranslator<'a> {
    /// The innermost command so far.
    command: &'a Command,
    /// Contains the options that may precede a command.
    connect_options: Command,
    /// The program's name and the commands, as they were typed.
    command_words: Vec<OsString>,
    /// The commands, with aliases resolved.
    command_names: Vec<&'a str>,
    arguments: Vec<OsString>,
    positional_count: usize,
    is_after_double_dash: bool,
    unread: VecDeque<OsString>,
}

impl CommandTranslator<'_> {
    /// Returns false once the remaining words must stay as they are.
    fn translate_next_word(&mut self) -> Result<bool, Error> {
        let Some(word) = self.unread.front() else {
            return self.check_program_is_present().map(|()| false);
        };
        let word = word.to_string_lossy().into_owned();
        let is_option = word.starts_with('-') && word != "-" && word.parse::<f64>().is_err();
        if self.is_after_double_dash {
            self.read_positional(&word)
        } else if word == "--" {
            self.is_after_double_dash = true;
            self.keep_words(1);
            Ok(true)
        } else if is_option {
            self.read_option(&word)
        } else if let Some(subcommand) = self.command.find_subcommand(&word) {
            self.command = subcommand;
            self.command_names.push(subcommand.get_name());
            self.command_words.extend(self.unread.pop_front());
            Ok(true)
        } else if self.command.has_subcommands() {
            self.apply_habit(&word, None)
        } else {
            self.read_positional(&word)
        }
    }

    fn read_option(&mut self, word: &str) -> Result<bool, Error> {
        let (name, attached_value) = match word.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (word, None),
        };
        let option = find_option(self.command, name);
        let Some(option) = option.or_else(|| find_option(&self.connect_options, name)) else {
            return self.apply_habit(name, attached_value);
        };
        let has_separate_value = option.get_action().takes_values() && attached_value.is_none();
        self.keep_words(if has_separate_value { 2 } else { 1 });
        Ok(true)
    }

    fn read_positional(&mut self, word: &str) -> Result<bool, Error> {
        match self.command.get_positionals().nth(self.positional_count) {
            // The command line of the program to run begins here.
            Some(arg) if arg.is_trailing_var_arg_set() => return Ok(false),
            Some(_) => self.positional_count += 1,
            None => {
                let problem = format!("unexpected argument '{}' found", output::excerpt(word));
                self.fail_if_listed(EXTRA_ARGUMENT, &problem)?;
            }
        }
        self.keep_words(1);
        Ok(true)
    }

    fn check_program_is_present(&self) -> Result<(), Error> {
        self.fail_if_listed(MISSING_PROGRAM, "the command to run is missing")
    }

    fn fail_if_listed(&self, mistake: &str, problem: &str) -> Result<(), Error> {
        match patterns(&self.command_names.join(" ")).find(|pattern| pattern.first == mistake) {
            Some(CommandPattern { remedy: HabitAction::Hint(hint), .. }) => {
                Err(hint_error(problem, hint))
            }
            _ => Ok(()),
        }
    }

    /// Handles the next word, which the command does not know. Returns false if the table does not
    /// know it either.
    fn apply_habit(&mut self, name: &str, attached_value: Option<&str>) -> Result<bool, Error> {
        let next_word = attached_value.or_else(|| self.unread.get(1)?.to_str());
        let pattern = patterns(&self.command_names.join(" ")).find(|pattern| {
            is_same_word(pattern.first, name)
                && pattern.second.is_none_or(|second| Some(second) == next_word)
        });
        let Some(CommandPattern { first, second, remedy }) = pattern else { return Ok(false) };
        let replacement = match (remedy, second, attached_value) {
            (HabitAction::Hint(hint), ..) => {
                let kind = if first.starts_with('-') { "option" } else { "command" };
                let command = [&["zabkeeper"], &self.command_names[..]].concat().join(" ");
                let typed = second.map_or(first.to_owned(), |second| format!("{first} {second}"));
                return Err(hint_error(&format!("'{command}' has no {kind} '{typed}'"), hint));
            }
            (HabitAction::Replace(word), None, Some(value)) => Some(format!("{word}={value}")),
            (HabitAction::Replace(word), ..) => Some(word.to_owned()),
            (HabitAction::Ignore, ..) => None,
        };
        self.unread.pop_front();
        if second.is_some() && attached_value.is_none() {
            self.unread.pop_front();
        }
        if let Some(word) = replacement {
            self.unread.push_front(word.into());
        }
        Ok(true)
    }

    fn keep_words(&mut self, count: usize) {
        self.arguments.extend(self.unread.drain(..count.min(self.unread.len())));
    }
}

fn find_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| match name.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg.get_short().is_some_and(|short| name.chars().eq(['-', short])),
    })
}

fn hint_error(problem: &str, hint: &str) -> Error {
    let problem = output::escape_controls(problem);
    Error::raw(ErrorKind::UnknownArgument, format!("{problem}\n\n  tip: {hint}\n"))
}
