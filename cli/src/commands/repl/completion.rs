//! Completion and hints for the interactive client.

use clap::Command;
use rustyline::completion::{Completer, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};
use std::cell::RefCell;
use std::time::Duration;
use zabkeeper_client::{Client, Listing, Operations, Options};
use zabkeeper_core::types::ReadLevel;
use zabkeeper_server::formats::words;
use zabkeeper_tree::api::Path;

/// Maximum number of keys that a completion offers.
const MAX_CANDIDATES: u32 = 200;
/// Time limit for a node to list keys. It is short, because the user waits at the prompt.
const COMPLETION_TIMEOUT: Duration = Duration::from_millis(500);
/// The commands that the interactive client executes by itself, and their arguments. All other
/// commands run as subcommands of `zabkeeper`.
const BUILTIN_COMMANDS: [(&str, &str); 8] = [
    ("add", "KEY VALUE [REPETITION]"),
    ("set", "KEY VALUE [REPETITION]"),
    ("delete", "KEY [REPETITION]"),
    ("get", "KEY [REPETITION]"),
    ("list", "[KEY]"),
    ("status", ""),
    ("help", ""),
    ("quit", ""),
];

/// Completes commands and keys.
pub(crate) struct ReplHelper {
    client: RefCell<Option<Client>>,
    /// The names of all commands, sorted.
    commands: Vec<String>,
}

impl ReplHelper {
    pub(crate) fn new(options: Options, program: &Command) -> Self {
        let options = options.timeout(COMPLETION_TIMEOUT);
        let builtin = BUILTIN_COMMANDS.iter().map(|(name, _)| (*name).to_owned());
        let mut commands: Vec<String> = builtin.chain(external_commands(program)).collect();
        commands.sort_unstable();
        commands.dedup();
        Self { client: RefCell::new(Client::open(options).ok()), commands }
    }

    /// Returns the keys that begin with the typed text. If `append_slash` is true, appends a slash
    /// to keys that have children.
    fn complete_key(&self, prefix: &str, append_slash: bool) -> Option<Vec<String>> {
        let (parent, name) = prefix.rsplit_once('/').unwrap_or(("", prefix));
        let path = if parent.is_empty() { Path::root() } else { Path::parse(parent).ok()? };
        let mut client = self.client.try_borrow_mut().ok()?;
        let client = client.as_mut()?;
        let level = ReadLevel::Local(Default::default());
        let mut candidates = Vec::new();
        let mut listing = Listing::below(path);
        listing.limit = MAX_CANDIDATES;
        if !name.is_empty() {
            // Start the listing at the typed name. Otherwise, it could reach its limit before the
            // first matching key.
            let exact = Path::parse(prefix).ok()?;
            let entry = client.get(&exact, level).ok()?.answer;
            candidates.extend(entry.map(|entry| (exact.clone(), entry.stat.children)));
            listing.after = Some(exact);
        }
        let following = client.list_iter(listing, level).map_while(Result::ok);
        candidates.extend(following.map(|entry| (entry.path, entry.stat.children)));
        let bare_prefix = prefix.trim_start_matches('/');
        let leading_slash = if prefix.starts_with('/') { "/" } else { "" };
        let keys = candidates.into_iter().map_while(|(path, children)| {
            let key = path.to_string();
            let key = key.trim_start_matches('/');
            let suffix = if append_slash && children > 0 { "/" } else { "" };
            key.starts_with(bare_prefix).then(|| format!("{leading_slash}{key}{suffix}"))
        });
        Some(keys.filter(|key| needs_no_quotes(key)).collect())
    }
}

/// True if the client parses this text as a single word even if it is not in quotes.
fn needs_no_quotes(text: &str) -> bool {
    let is_same = words::split_words(text).is_ok_and(|words| words == [text]);
    is_same && !text.contains(char::is_control)
}

/// Names of the subcommands of `zabkeeper` that the interactive client runs as separate processes.
pub(crate) fn external_commands(program: &Command) -> Vec<String> {
    let excluded = ["client", "dev", "server", "completions", "man-pages", "help"];
    let names = program.get_subcommands().map(Command::get_name);
    let is_builtin = |name: &str| BUILTIN_COMMANDS.iter().any(|(builtin, _)| *builtin == name);
    names.filter(|name| !excluded.contains(name) && !is_builtin(name)).map(str::to_owned).collect()
}

impl Completer for ReplHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        pos: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let typed = line.get(..pos).unwrap_or_default();
        let start = typed.rfind(' ').map_or(0, |blank| blank + 1);
        let word = typed.get(start..).unwrap_or_default();
        let candidates = match start {
            0 => {
                let lower = word.to_ascii_lowercase();
                let names = self.commands.iter().filter(|name| name.starts_with(&lower));
                names.map(|name| format!("{name} ")).collect()
            }
            // Offer no keys for a word in quotes: if it contains a blank, `word` is only the text
            // after the blank.
            _ if words::split_words(typed).is_err() => Vec::new(),
            _ => {
                // Only these commands accept a slash at the end of a key.
                let name = typed.split_whitespace().next().unwrap_or_default().to_ascii_lowercase();
                let append_slash = matches!(name.as_str(), "list" | "ls" | "export");
                self.complete_key(word, append_slash).unwrap_or_default()
            }
        };
        let pair = |text: String| Pair { display: text.clone(), replacement: text };
        Ok((start, candidates.into_iter().map(pair).collect()))
    }
}

impl Hinter for ReplHelper {
    type Hint = String;

    /// Shows the arguments of a command once its name and a space are typed.
    fn hint(&self, line: &str, pos: usize, _: &Context<'_>) -> Option<String> {
        let name = line.strip_suffix(' ').filter(|_| pos == line.len())?;
        let (_, usage) =
            BUILTIN_COMMANDS.iter().find(|(builtin, _)| builtin.eq_ignore_ascii_case(name))?;
        Some((*usage).to_owned()).filter(|usage| !usage.is_empty())
    }
}

impl Highlighter for ReplHelper {}
impl Validator for ReplHelper {}
impl Helper for ReplHelper {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::Cli;
    use clap::CommandFactory;
    use rustyline::history::DefaultHistory;

    #[test]
    fn commands_are_completed_and_their_arguments_shown() {
        let helper = ReplHelper::new(
            Options::from_endpoints(vec!["127.0.0.1:1".to_owned()]),
            &Cli::command(),
        );
        let history = DefaultHistory::new();
        let context = Context::new(&history);
        let candidates = |line: &str| -> Vec<String> {
            let (_, candidates) = helper.complete(line, line.len(), &context).unwrap();
            candidates.into_iter().map(|pair| pair.replacement).collect()
        };
        assert_eq!(candidates("Se"), ["session ", "set "]);
        assert_eq!(candidates("el"), ["elect "]);
        assert!(candidates("dev").is_empty());
        // No node is running, so there are no keys to offer.
        assert!(candidates("get ap").is_empty());
        let hint = |line: &str| helper.hint(line, line.len(), &context);
        assert_eq!(hint("Get ").as_deref(), Some("KEY [REPETITION]"));
        assert_eq!((hint("Get"), hint("Get a"), hint("quit ")), (None, None, None));
    }

    #[test]
    fn only_keys_that_need_no_quotes_are_offered() {
        for key in ["app", "app/", "/it's", "/'a'", "grün", "a\\b"] {
            assert!(needs_no_quotes(key), "{key}");
        }
        for key in ["printers/Office 2", "a\tb", "a\nb", "a\u{1b}b", "'a", "'a'", "\"a\""] {
            assert!(!needs_no_quotes(key), "{key:?}");
        }
    }
}
