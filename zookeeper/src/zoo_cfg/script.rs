//! The variables that shell scripts such as `java.env` set. Only plain assignments are certain.

use super::diagnostic::Location;
use std::collections::BTreeMap;
use std::str::Chars;

/// Stands in a value for what only a shell can know.
pub(super) const UNKNOWN: &str = "$";
/// Separates the values that a variable may have if an assignment to it may not run.
pub(super) const OR: &str = " \0 ";
/// A script that copies long variables must not fill the memory.
const MAX_EXPANDED_BYTES: usize = 4 << 20;

/// The variables of the scripts that were read so far.
#[derive(Clone, Debug, Default)]
pub struct ScriptVariables {
    pub(super) values: BTreeMap<String, (String, Location)>,
    /// A command that may set any variable to anything, such as `source`.
    pub(super) opaque_command: Option<Location>,
    /// True after a command that may skip later ones, such as `return` or `&&`.
    may_skip: bool,
    open_ifs: usize,
    expanded_bytes: usize,
}

impl ScriptVariables {
    /// Sets a variable that the scripts can use.
    pub fn set(&mut self, name: &str, value: &str) {
        self.values.insert(name.to_owned(), (value.to_owned(), Location::file(name)));
    }

    /// Executes the assignments of a script.
    pub fn read(&mut self, file_name: &str, script: &[u8]) {
        let text = String::from_utf8_lossy(script);
        // A shell keeps a carriage return in a value, but systemd does not.
        self.may_skip |= text.contains('\r');
        let (mut rest, mut line) = (text.chars(), 1);
        while !rest.as_str().is_empty() {
            let start = rest.as_str();
            let words = self.read_command(&mut rest).unwrap_or(vec![UNKNOWN.to_owned()]);
            let words = words.iter().map(String::as_str);
            let words: Vec<_> = words.filter(|word| !["", "then", "else"].contains(word)).collect();
            self.run(&words, &Location::file(file_name).at_line(line));
            line += start[..start.len() - rest.as_str().len()].matches('\n').count();
        }
    }

    fn run(&mut self, words: &[&str], location: &Location) {
        match words {
            _ if words.iter().any(|word| "&|()<>".contains(word)) => self.may_skip = true,
            ["if", "[" | "[[" | "test", ..] => self.open_ifs += 1,
            ["fi"] => self.open_ifs = self.open_ifs.saturating_sub(1),
            ["echo" | "mkdir" | "ulimit" | "umask", ..] | ["set", "-e" | "-a"] => return,
            ["export", ..] => {}
            _ => self.may_skip |= !words.iter().all(|word| split_name(word).1.starts_with('=')),
        }
        let mut is_exported = false;
        for (index, word) in words.iter().enumerate() {
            is_exported |= ["export", "declare", "typeset"].contains(word);
            let is_computed = word.starts_with(UNKNOWN) && (index == 0 || is_exported);
            if is_computed || [".", "source", "eval", "<", ":"].contains(word) {
                self.opaque_command = Some(location.clone());
            }
            let (name, rest) = split_name(word);
            let value = match rest.strip_prefix('=').or(rest.strip_prefix("+=")) {
                Some(value) => value,
                // Commands such as `unset` and `for` take the name of a variable.
                None if !is_exported && self.values.contains_key(*word) => UNKNOWN,
                None => continue,
            };
            let is_certain = rest.starts_with('=') && !self.may_skip && self.open_ifs == 0;
            let old = self.values.remove(name).map_or(UNKNOWN.to_owned(), |(old, _)| old);
            let value = if is_certain { value.to_owned() } else { old + OR + value };
            self.values.insert(name.to_owned(), (value, location.clone()));
        }
    }

    /// The words up to the next line break or semicolon, without quotes, and with their variables
    /// expanded. `None` if a quote or a substitution does not end.
    fn read_command(&mut self, rest: &mut Chars<'_>) -> Option<Vec<String>> {
        let (mut words, mut quote) = (vec![String::new()], None);
        while let (Some(character), Some(word)) = (rest.next(), words.last_mut()) {
            match (character, quote) {
                ('"' | '\'', None) => quote = Some(character),
                _ if quote == Some(character) => quote = None,
                (_, Some('\'')) => word.push(character),
                ('\\', _) => word.extend(rest.next().filter(|next| *next != '\n')),
                ('`', _) => word.push_str(rest.find(|next| *next == '`').and(Some(UNKNOWN))?),
                ('$', _) => word.push_str(&self.expand(rest)?),
                ('\n' | ';', None) => break,
                ('#', None) if word.is_empty() => {
                    rest.find(|next| *next == '\n');
                    break;
                }
                (' ' | '\t', None) => words.push(String::new()),
                ('&' | '|' | '(' | ')' | '<' | '>', None) => {
                    words.extend([character.to_string(), String::new()]);
                }
                _ => word.push(character),
            }
        }
        quote.is_none().then_some(words)
    }

    fn expand(&mut self, rest: &mut Chars<'_>) -> Option<String> {
        let (text, mut depth) = (rest.as_str(), 0);
        let (mut name, after_name) = split_name(text);
        *rest = after_name.chars();
        if text.starts_with(['{', '(']) {
            rest.find(|next| {
                depth += i32::from("{(".contains(*next)) - i32::from("})".contains(*next));
                depth == 0
            })?;
            name = text[..text.len() - rest.as_str().len()].trim_matches(['{', '}']);
        }
        let (name, default) = name.split_once(":-").unwrap_or((name, ""));
        let value = self.values.get(name).map_or(UNKNOWN, |(value, _)| value);
        let value = if value.is_empty() { default.trim_matches('"') } else { value };
        self.expanded_bytes += value.len();
        Some(if self.expanded_bytes < MAX_EXPANDED_BYTES { value } else { UNKNOWN }.to_owned())
    }
}

fn split_name(text: &str) -> (&str, &str) {
    let is_end = |character: char| !character.is_ascii_alphanumeric() && character != '_';
    text.split_at(text.find(is_end).unwrap_or(text.len()))
}
