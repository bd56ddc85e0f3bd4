//! The variables that shell scripts such as `java.env` set. Only plain assignments are certain.

use super::diagnostic::Location;
use super::script_words::{MAX_EXPANDED_BYTES, MAYBE, Scope, UNKNOWN, split_name};

const BLOCK_STARTS: &str = "if case for select while until {";
const BLOCK_ENDS: &str = "fi esac done }";
/// The arguments of these commands set no variable, whatever they look like.
const HARMLESS_COMMANDS: &str = "echo cd [ [[ test :";
/// The arguments of these commands name variables.
const NAMING_COMMANDS: &str = "export declare typeset local readonly unset read mapfile readarray";
/// These commands run code that is not in the script, or that is in quotes.
const OPAQUE_COMMANDS: &str = ". source eval trap alias";
/// After these words, an assignment may not run, may fail, or may be undone.
const SKIPPING_WORDS: &str = "return exit exec noexec function readonly declare typeset";

/// The variables of the scripts that were read so far.
#[derive(Clone, Debug, Default)]
pub struct ScriptVariables {
    pub(super) scope: Scope,
    /// A command that may set any variable to anything, such as `source`.
    pub(super) opaque_command: Option<Location>,
    /// True if no further assignment is certain, as after `return` or a function.
    may_skip: bool,
    open_blocks: usize,
    /// True if all plain assignments outside of blocks count, and nothing else.
    pub(super) is_plain_only: bool,
}

impl ScriptVariables {
    /// Sets a variable that the scripts can use.
    pub fn set(&mut self, name: &str, value: &str) {
        self.scope.values.insert(name.to_owned(), (value.to_owned(), Location::file(name)));
    }

    /// Executes the assignments of a script.
    pub fn read(&mut self, file_name: &str, script: &[u8]) {
        // A shell keeps a carriage return in a value, but systemd does not.
        let text = String::from_utf8_lossy(script).replace('\r', MAYBE);
        let (mut rest, mut line) = (text.chars(), 1);
        while !rest.as_str().is_empty() {
            let (start, location) = (rest.as_str(), Location::file(file_name).at_line(line));
            let words = self.scope.read_command(&mut rest).unwrap_or(vec![UNKNOWN.to_owned()]);
            let words: Vec<_> = words.iter().map(String::as_str).collect();
            self.may_skip |= matches!(words[..], [.., "&" | "|"]) || words.contains(&"(");
            if words.first().is_some_and(|word| is_among(word, BLOCK_ENDS)) {
                self.may_skip |= self.open_blocks == 0 || words.contains(&")");
                self.open_blocks = self.open_blocks.saturating_sub(1);
            }
            let mut is_in_test = false;
            for command in words.split(|word| is_among(word, "& | ( )")) {
                if !is_in_test {
                    self.run(command, command.len() == words.len(), &location);
                }
                is_in_test = (is_in_test || command.contains(&"[[")) && !command.contains(&"]]");
            }
            line += start[..start.len() - rest.as_str().len()].matches('\n').count();
        }
    }

    /// `is_alone` is false if an operator such as `&&` joins the command to another one.
    fn run(&mut self, mut words: &[&str], is_alone: bool, location: &Location) {
        while let ["if" | "elif" | "then" | "else" | "do" | "{" | "!", others @ ..] = words {
            self.open_blocks += usize::from(is_among(words[0], BLOCK_STARTS));
            self.may_skip |= self.open_blocks == 0;
            words = others;
        }
        let command_index = words.iter().position(|word| !split_name(word).1.starts_with('='));
        let command = command_index.map_or("", |index| words[index]);
        let is_plain = command.is_empty() || words[0] == "export";
        let is_harmless = command_index == Some(0) && is_among(command, HARMLESS_COMMANDS);
        let is_computed = command.contains(UNKNOWN) && !command.contains(['/', '=']);
        let mut is_opaque = is_computed || words.windows(2).any(|pair| pair == ["<", "<"]);
        let mut takes_names = false;
        for word in words.iter().filter(|_| !is_harmless) {
            let unquoted = word.replace(MAYBE, "");
            let (name, rest) = split_name(&unquoted);
            is_opaque |= is_among(&unquoted, OPAQUE_COMMANDS) || name == "IFS";
            is_opaque |= takes_names && (rest.starts_with(UNKNOWN) || rest == "-n");
            is_opaque |= command == "printf" && rest.starts_with("-v");
            takes_names |= is_among(word, NAMING_COMMANDS);
            self.open_blocks += usize::from(is_among(word, BLOCK_STARTS));
            self.may_skip |= is_among(&unquoted, SKIPPING_WORDS);
            self.may_skip |= command == "set" && rest.contains('n');
            let is_certain = is_plain && is_alone && self.open_blocks == 0;
            match (rest.chars().next(), word.split_once('=')) {
                (Some('='), Some((_, value))) => self.assign(name, value, is_certain, location),
                (Some('+'), Some((_, value))) => {
                    let old = self.scope.values.get(name).map_or(UNKNOWN, |(old, _)| old);
                    self.assign(name, &format!("{old}{value}"), false, location);
                }
                // Commands such as `unset` and `for` take the name of a variable.
                (None, _) if !is_plain => self.assign(name, UNKNOWN, false, location),
                (Some('['), _) => self.assign(name, UNKNOWN, false, location),
                _ => {}
            }
        }
        if is_opaque {
            self.opaque_command = Some(location.clone());
        }
    }

    fn assign(&mut self, name: &str, new: &str, is_certain: bool, location: &Location) {
        let old = self.scope.values.remove(name).map_or(UNKNOWN.to_owned(), |(old, _)| old);
        self.scope.expanded_bytes += old.len();
        // An assignment that only adds words leaves the former ones certain.
        let added = new.strip_prefix(&format!("{old} ")).or(new.strip_suffix(&format!(" {old}")));
        let value = match added {
            _ if self.scope.expanded_bytes >= MAX_EXPANDED_BYTES => UNKNOWN.to_owned(),
            _ if is_certain && (self.is_plain_only || !self.may_skip) => new.to_owned(),
            _ if self.is_plain_only => old,
            Some(added) => format!("{old} {}", mark_words(added)),
            None => mark_words(&format!("{old} {new}")),
        };
        self.scope.values.insert(name.to_owned(), (value, location.clone()));
    }
}

fn mark_words(text: &str) -> String {
    let words = text.split([' ', '\t', '\n']).map(|word| word.trim_end_matches(MAYBE));
    words.map(|word| format!("{word}{MAYBE}")).collect::<Vec<_>>().join(" ")
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}
