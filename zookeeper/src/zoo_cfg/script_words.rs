//! Splits a shell script into words, and expands the variables in the values of assignments.

use super::diagnostic::Location;
use std::collections::BTreeMap;
use std::str::Chars;

/// Stands in a value for what only a shell can know.
pub(super) const UNKNOWN: &str = "$";
/// Marks a word that may be absent or different, or a name that was in quotes.
pub(super) const MAYBE: &str = "\0";
/// A script that copies long variables must not fill the memory.
pub(super) const MAX_EXPANDED_BYTES: usize = 4 << 20;

/// The value of each variable, and the place of its last assignment.
#[derive(Clone, Debug, Default)]
pub(super) struct Scope {
    pub(super) values: BTreeMap<String, (String, Location)>,
    pub(super) expanded_bytes: usize,
}

impl Scope {
    /// The words up to the next line break or semicolon, without quotes, and with the variables in
    /// their values expanded. `None` if a quote or a substitution does not end.
    pub(super) fn read_command(&mut self, rest: &mut Chars<'_>) -> Option<Vec<String>> {
        let (mut words, mut quote) = (vec![String::new()], None);
        while let (Some(character), Some(word)) = (rest.next(), words.last_mut()) {
            match (character, quote) {
                ('"' | '\'', None) => {
                    mark_name(word);
                    quote = Some(character);
                }
                _ if quote == Some(character) => quote = None,
                (_, Some('\'')) => word.push(character),
                ('\\', _) => match (rest.next(), quote) {
                    (None | Some('\n'), _) => {}
                    (Some(next), Some(_)) if !"$`\"\\".contains(next) => word.extend(['\\', next]),
                    (Some(next), _) => {
                        mark_name(word);
                        word.push(next);
                    }
                },
                ('`', _) => word.push_str(rest.find(|next| *next == '`').and(Some(UNKNOWN))?),
                ('$', _) => word.push_str(&self.expand(rest, word.split_once('='))?),
                ('\n' | ';', None) => break,
                ('#', None) if word.is_empty() => {
                    rest.find(|next| *next == '\n');
                    break;
                }
                (' ' | '\t', None) => words.push(String::new()),
                ('&' | '|' | '(' | ')' | '<' | '>', None) => {
                    // The elements of an array are not evaluated.
                    if character == '(' && word.ends_with('=') {
                        word.push_str(UNKNOWN);
                    }
                    words.extend([character.to_string(), String::new()]);
                }
                _ => word.push(character),
            }
        }
        words.retain(|word| !word.is_empty());
        quote.is_none().then_some(words)
    }

    /// What a `$` expands to. `assignment` has the name and the part of the value before the `$`.
    fn expand(&mut self, rest: &mut Chars<'_>, assignment: Option<(&str, &str)>) -> Option<String> {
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
        // `${NAME:=VALUE}` is an assignment too.
        if let Some((assigned, _)) = name.split_once('=') {
            let entry = self.values.entry(assigned.trim_end_matches(':').to_owned());
            entry.and_modify(|(value, _)| UNKNOWN.clone_into(value));
        }
        let (name, default) = name.split_once(":-").unwrap_or((name, ""));
        let Some((_, start)) = assignment else { return Some(UNKNOWN.to_owned()) };
        let value = self.values.get(name).map_or(UNKNOWN, |(value, _)| value);
        let begins_word = start.is_empty() || start.ends_with([' ', '\t', '\n']);
        let is_uncertain = value.contains(MAYBE) && !(begins_word && default.is_empty());
        self.expanded_bytes += value.len();
        Some(match value {
            "" => default.trim_matches('"').replace(['`', '"', '\'', '\\'], UNKNOWN),
            _ if is_uncertain || self.expanded_bytes >= MAX_EXPANDED_BYTES => UNKNOWN.to_owned(),
            _ => value.to_owned(),
        })
    }
}

/// A quote or a backslash before the `=` turns an assignment into the name of a command.
fn mark_name(word: &mut String) {
    if !word.contains('=') {
        word.push_str(MAYBE);
    }
}

/// The name of a variable at the beginning of `text`, and the rest.
pub(super) fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').count())
}
