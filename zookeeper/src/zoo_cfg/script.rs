//! The variables that shell scripts such as `java.env` set.
//!
//! Only assignments that always run count. The caller reports the flags that are left over.

use super::diagnostic::Location;
use super::encoding::decode_text;
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::mem;
use std::str::Chars;

/// Stands in a value for what only a shell can know.
pub(super) const UNKNOWN: char = '$';
/// A variable that doubles in each line must not fill the memory.
const MAX_VALUE_BYTES: usize = 64 << 10;

/// The variables of the scripts that were read so far.
#[derive(Clone, Debug, Default)]
pub struct ScriptVariables(BTreeMap<String, (String, Location)>);

impl ScriptVariables {
    /// Sets a variable that the scripts can use.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), (value.to_owned(), Location::file(name)));
    }

    pub(super) fn get(&self, name: &str) -> Option<&(String, Location)> {
        self.0.get(name)
    }

    /// Executes the assignments of a script.
    pub fn read(&mut self, file_name: &str, script: &[u8]) {
        let text = decode_text(script).replace("\r\n", "\n");
        let mut reader = Reader { characters: text.chars().peekable(), line: 1 };
        let mut depth = 0_usize;
        while reader.characters.peek().is_some() {
            let location = Location::file(file_name).at_line(reader.line);
            let words = reader.read_command(self);
            let is_prefix = |word: &&String| ["export", "then", "else", "do"].contains(&&***word);
            let words: Vec<_> = words.iter().skip_while(is_prefix).map(String::as_str).collect();
            match words[..] {
                ["if" | "case" | "for" | "while" | "until", ..] => depth += 1,
                ["fi" | "esac" | "done" | "}", ..] => depth = depth.saturating_sub(1),
                _ if words.iter().any(|it| *it == "{" || it.ends_with("(){")) => depth += 1,
                _ if depth == 0 => self.assign(&words, &location),
                _ => {}
            }
        }
    }

    fn assign(&mut self, words: &[&str], location: &Location) {
        let is_name = |name: &str| name.chars().all(is_name_character);
        let assignments =
            words.iter().map(|it| it.split_once('=').filter(|(name, _)| is_name(name)));
        for (name, value) in assignments.collect::<Option<Vec<_>>>().unwrap_or_default() {
            self.0.insert(name.to_owned(), (value.to_owned(), location.clone()));
        }
    }
}

const fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

struct Reader<'a> {
    characters: Peekable<Chars<'a>>,
    line: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Option<char> {
        let character = self.characters.next()?;
        self.line += usize::from(character == '\n');
        Some(character)
    }

    /// The words up to the next line break or semicolon, without quotes, and with their variables
    /// expanded.
    fn read_command(&mut self, variables: &ScriptVariables) -> Vec<String> {
        let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
        while let Some(character) = self.next() {
            match (character, quote) {
                ('"' | '\'', None) => quote = Some(character),
                _ if quote == Some(character) => quote = None,
                (_, Some('\'')) => word.push(character),
                ('\\', _) => word.extend(self.next().filter(|next| *next != '\n')),
                ('`', _) => word.push(UNKNOWN),
                ('$', _) => self.expand(variables, &mut word),
                ('\n' | ';', None) => break,
                ('#', None) if word.is_empty() => {
                    while self.characters.next_if(|next| *next != '\n').is_some() {}
                }
                (' ' | '\t', None) => words.push(mem::take(&mut word)),
                _ => word.push(character),
            }
        }
        words.push(word);
        words.retain(|word| !word.is_empty());
        words
    }

    fn expand(&mut self, variables: &ScriptVariables, word: &mut String) {
        let has_brace = self.characters.next_if_eq(&'{').is_some();
        let mut name = String::new();
        while let Some(character) = self.characters.next_if(|next| is_name_character(*next)) {
            name.push(character);
        }
        let is_plain = !has_brace || self.characters.next_if_eq(&'}').is_some();
        match variables.get(&name) {
            Some((value, _)) if is_plain && word.len() + value.len() < MAX_VALUE_BYTES => {
                word.push_str(value);
            }
            _ => word.push(UNKNOWN),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_assignments_that_always_run_count() {
        for (script, expected) in [
            ("export A=\"x y\" # z", "x y"),
            ("B=/b; A='$B'\"$B/${B}\"", "$B/b//b"),
            ("A=\"x \\\r\n y\"\r\nA=\"$A $OTHER ${A:-z}\"", "x  y $ $:-z}"),
            ("A=x\nif true; then if true; then :; fi\n  A=y\nfi", "x"),
            ("f() {\n A=y\n}\nA=x\n[ -f b ] && A=z\nA=z true", "x"),
            ("# it's a comment\nA=x\n#A=y", "x"),
        ] {
            let mut variables = ScriptVariables::default();
            variables.read("f", script.as_bytes());
            assert_eq!(variables.get("A").unwrap().0, expected, "{script}");
        }
    }
}
