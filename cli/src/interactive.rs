//! `zabkeeper client`: commands from a terminal or a pipe.

use super::args::{Cli, ClientArgs, Connect, Output};
use super::complete::{self, Assistant};
use super::exit::{Failure, NOT_DONE, OTHER, USAGE, printed};
use super::lines::{Line, Lines};
use super::output::{self, printable, say};
use super::{spelling, status, tree, words};
use clap::CommandFactory;
use signal_hook::consts::SIGINT;
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::process::{self, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use zabkeeper_core::store::Path;
use zabkeeper_core::words::{Payload, ReadLevel};
use zabkeeper_runtime_mio::client::{Calls, Client, ClientError, ClientOptions, Listing, Written};
use zabkeeper_runtime_mio::survey::Survey;

const PROMPT: &str = "zabkeeper> ";

const HELP: &str = "\
Add [KEY VALUE [REPETITION]]   create a key; refused if it exists
Set [KEY VALUE [REPETITION]]   set a key, creating it if needed
Delete [KEY [REPETITION]]      delete a key; refused if it has children
Get [KEY [REPETITION]]         print a value
List [KEY]                     list the keys below a key, or below the root
Status                         show all nodes
help                           show this, and the other commands
quit                           leave; so does Ctrl-D

A command without arguments asks for them. A repetition of N uses KEY-0 ... KEY-(N-1), and for
Add and Set also VALUE-0 ... VALUE-(N-1). Put words with spaces between \" or '. No other characters
are special.";

/// Maximum number of repetitions that a command at a terminal may have without a confirmation. A
/// larger number is often the last word of a value that lacks its quotes.
const UNCONFIRMED: u32 = 3;

/// A function that sets, creates or deletes a key, such as [`Client::set`]. A deletion ignores the
/// value.
type Send = fn(&mut Client, &Path, Payload) -> Result<Written, ClientError>;

/// Whether the client reads another command.
enum Next {
    Go,
    Quit,
}

/// Runs the commands until the end of the input.
pub(super) fn run(args: &ClientArgs) -> Result<(), Failure> {
    let mut options = args.connect.options()?;
    let mut lines = Lines::new();
    let first = choose_host(&mut lines, &mut options)?;
    lines.assist(|| Assistant::new(options.clone()));
    if lines.is_terminal() {
        writeln!(
            io::stdout().lock(),
            "Type help for the commands. Tab completes commands and keys."
        )?;
    }
    let mut session = Session {
        client: Client::connect(options.clone())?,
        options,
        asks: lines.is_terminal() || args.prompts,
        connect: args.connect.clone(),
        lines,
        interruptible: Arc::new(AtomicBool::new(true)),
    };
    if session.lines.is_terminal() {
        // While `interruptible` is true, Ctrl-C keeps its default action, which ends this process.
        let interruptible = Arc::clone(&session.interruptible);
        signal_hook::flag::register_conditional_default(SIGINT, interruptible)?;
    }
    let mut failed = None;
    let mut line = first;
    loop {
        let line = line.take().unwrap_or_else(|| session.lines.command(PROMPT));
        let ended = match line {
            Line::Text(text) => session.command(&text),
            Line::TooLong => Err(Failure::usage("the line is longer than any command")),
            Line::Cancelled => continue,
            Line::End => break,
            Line::Broken(why) => {
                failed.get_or_insert(session.numbered(Failure::usage(why)).report_code());
                break;
            }
        };
        match ended {
            Ok(Next::Go) => {}
            Ok(Next::Quit) => break,
            // The output pipe is closed, but the remaining commands must still be executed.
            Err(failure) if failure.code == 0 => {}
            Err(failure) => {
                failed.get_or_insert(session.numbered(failure).report_code());
                // The remaining pasted commands may depend on the failed one, so do not execute
                // them.
                if session.lines.drop_pasted() {
                    say(format_args!("The remaining pasted lines were not executed."));
                }
            }
        }
    }
    match failed {
        // At a terminal, the exit code is 0, because the user has already seen the errors.
        Some(code) if !session.lines.is_terminal() => Err(Failure::new(code, "")),
        _ => Ok(()),
    }
}

/// Lets the user choose one of several hosts. If a script begins with a command instead of a
/// choice, returns this command, and leaves all hosts available.
fn choose_host(lines: &mut Lines, options: &mut ClientOptions) -> Result<Option<Line>, Failure> {
    let hosts = options.endpoints.clone();
    if hosts.len() < 2 {
        return Ok(None);
    }
    if lines.is_terminal() {
        let mut out = io::stdout().lock();
        for (index, host) in hosts.iter().enumerate() {
            writeln!(out, "\t{index} - {}", printable(host.as_bytes()))?;
        }
    }
    loop {
        let line = lines.ask("Select host (number; Enter for any): ");
        let typed = match &line {
            Line::Text(text) => std::str::from_utf8(text).map(str::trim),
            Line::Cancelled => return Ok(Some(Line::End)),
            Line::TooLong | Line::End | Line::Broken(_) => return Ok(Some(line)),
        };
        let chosen = typed.map(|text| (text, text.parse::<usize>()));
        let wrong = match chosen {
            Ok(("", _)) => return Ok(None),
            Ok((text, Ok(index))) => match hosts.get(index) {
                Some(host) => {
                    options.endpoints = vec![host.clone()];
                    return Ok(None);
                }
                None => format!("'{text}' is not a number from 0 to {}", hosts.len() - 1),
            },
            Ok(_) | Err(_) if !lines.is_terminal() => return Ok(Some(line)),
            Ok((text, _)) => format!("'{text}' is not a number from 0 to {}", hosts.len() - 1),
            Err(_) => "that is not a number".to_owned(),
        };
        if !lines.is_terminal() {
            return Err(Failure::usage(wrong));
        }
        say(format_args!("{}", output::tame(&wrong)));
    }
}

struct Session {
    client: Client,
    options: ClientOptions,
    connect: Connect,
    lines: Lines,
    /// True if a command without arguments prompts for them, as in Couchbase's gometa.
    asks: bool,
    /// True while Ctrl-C may end this client. False while a subcommand runs, because Ctrl-C should
    /// then end only the subcommand.
    interruptible: Arc<AtomicBool>,
}

/// The arguments of a command, including those for which the user was prompted.
struct Request {
    key: String,
    value: String,
    repetition: u32,
    /// True if the user entered the number of repetitions at a prompt. Such a number needs no
    /// confirmation.
    asked: bool,
}

impl Session {
    fn command(&mut self, line: &[u8]) -> Result<Next, Failure> {
        let line = text(line.to_vec())?;
        self.execute(&line).map_err(|failure| failure.with_hint(&line))
    }

    fn execute(&mut self, line: &str) -> Result<Next, Failure> {
        let mut words = words::split(line).map_err(Failure::usage)?.into_iter();
        let Some(name) = words.next() else {
            return Ok(Next::Go);
        };
        let words: Vec<_> = words.collect();
        match name.to_ascii_lowercase().as_str() {
            "add" | "create" => self.write("creates", words, Client::add)?,
            "set" | "put" => self.write("sets", words, Client::set)?,
            "delete" | "del" | "rm" => self.delete(words)?,
            "get" => self.get(words)?,
            "list" | "ls" => self.list(words)?,
            "status" if !words.is_empty() => self.run_program("status", &words)?,
            "status" => {
                let survey = Survey::make(&self.options)?;
                status::print(&survey, self.connect.output, &mut io::stdout().lock())?;
                if survey.leader().is_none() {
                    return Err(Failure::new(NOT_DONE, survey.without_leader()));
                }
            }
            "help" | "?" => {
                let others: Vec<_> = complete::external().collect();
                let mut out = io::stdout().lock();
                writeln!(out, "{HELP}\n\nThe commands of the command line work too, such as")?;
                writeln!(out, "  cas --help\n  watch app\nThese are: {}", others.join(", "))?;
            }
            "quit" | "exit" => return Ok(Next::Quit),
            other if complete::external().any(|name| name == other) => {
                self.run_program(other, &words)?;
            }
            _ => {
                let name = output::excerpt(&name);
                let text = format!("there is no command '{name}'; type help to list the commands");
                return Err(Failure::usage(text));
            }
        }
        Ok(Next::Go)
    }

    /// Runs a subcommand of `zabkeeper` as a separate process, with the same endpoints, time limit
    /// and output format.
    fn run_program(&self, name: &str, words: &[String]) -> Result<(), Failure> {
        let cannot = |error| Failure::new(OTHER, format_args!("cannot run {name}: {error}"));
        // `-` stands for stdin, except after `--value`, where it is the value itself.
        let before = std::iter::once("").chain(words.iter().map(String::as_str));
        let mut pairs = before.zip(words);
        let reads_stdin = pairs.any(|(before, word)| word == "-" && before != "--value");
        if reads_stdin && matches!(name, "cas" | "import") && !self.lines.is_terminal() {
            let text = "in a script, stdin contains the commands, so `-` cannot stand for it";
            return Err(Failure::usage(text));
        }
        // If an update has deleted the file of this program, run the program through
        // `/proc/self/exe`.
        let program = std::env::current_exe().map_err(cannot)?;
        let program = if program.exists() { program } else { "/proc/self/exe".into() };
        let mut command = process::Command::new(program);
        command.arg0("zabkeeper").arg(name);
        match self.connect.output {
            Output::Text => command.args(words),
            Output::Json => command.args(with_json(name, words)),
        };
        command.env("ZABKEEPER_ENDPOINTS", self.options.endpoints.join(","));
        command.env("ZABKEEPER_TIMEOUT", format!("{}ms", self.connect.timeout.as_millis()));
        // In a script, stdin contains the next commands, which the subcommand must not read.
        if !self.lines.is_terminal() {
            command.stdin(Stdio::null());
        }
        // Ctrl-C ends the subcommand, but not this client.
        self.interruptible.store(false, Ordering::Relaxed);
        let ended = command.status();
        self.interruptible.store(true, Ordering::Relaxed);
        match ended.map_err(cannot)?.code() {
            Some(0) => Ok(()),
            // The subcommand has already reported why it failed, so the error has no message.
            code => {
                Err(Failure::new(code.and_then(|code| code.try_into().ok()).unwrap_or(OTHER), ""))
            }
        }
    }

    /// Adds the line number to an error in a script.
    fn numbered(&self, failure: Failure) -> Failure {
        match self.lines.is_terminal() || failure.text.is_empty() {
            true => failure,
            false => {
                let Failure { code, text } = failure;
                Failure::new(code, format_args!("line {}: {text}", self.lines.number()))
            }
        }
    }

    fn write(&mut self, verb: &str, words: Vec<String>, send: Send) -> Result<(), Failure> {
        let request = self.complete(words, true)?;
        self.confirm(verb, &request)?;
        self.repeat(&request, send)
    }

    fn delete(&mut self, words: Vec<String>) -> Result<(), Failure> {
        let request = self.complete(words, false)?;
        self.confirm("deletes", &request)?;
        self.repeat(&request, |client, path, _| client.delete(path, false))
    }

    /// Sends a write for each key of the request, and prints the results.
    fn repeat(&mut self, request: &Request, send: Send) -> Result<(), Failure> {
        let mut last = None;
        for (done, (key, value)) in request.each().enumerate() {
            let path = tree::path(&key).map_err(|failure| request.stopped(done, failure))?;
            let written = send(&mut self.client, &path, value.into_bytes().into());
            let Written { revision, stat } = written.map_err(|error| match done {
                0 => tree::about(&path, error),
                _ => request.stopped(done, tree::named(&path, error)),
            })?;
            let printing = output::written(self.connect.output, &path, revision, &stat);
            printed(printing.map_err(Failure::from))
                .map_err(|failure| request.stopped(done + 1, failure))?;
            last = Some(revision);
        }
        self.done(request.repetition, last)
    }

    fn get(&mut self, words: Vec<String>) -> Result<(), Failure> {
        let request = self.complete(words, false)?;
        for (key, _) in request.each() {
            let path = tree::path_to_read(&key)?;
            let read = self.client.get(&path, ReadLevel::Linearizable)?;
            tree::print_read(read, &path, None, self.connect.output, true)?;
        }
        Ok(())
    }

    fn list(&mut self, words: Vec<String>) -> Result<(), Failure> {
        let mut words = words.into_iter();
        let path = match words.next() {
            None => Path::root(),
            Some(key) => tree::directory(&key)?,
        };
        if words.next().is_some() {
            return Err(too_many());
        }
        let listing = Listing::below(path);
        let output = self.connect.output;
        tree::print_listing(&mut self.client, listing, None, ReadLevel::Linearizable, output)
    }

    fn done(
        &self,
        count: u32,
        last: Option<zabkeeper_core::words::Revision>,
    ) -> Result<(), Failure> {
        if let (Output::Text, Some(revision)) = (self.connect.output, last) {
            let what = match count {
                1 => "Done".to_owned(),
                count => format!("Done {count} times, last"),
            };
            writeln!(io::stdout().lock(), "{what} at revision {revision}.")?;
        }
        Ok(())
    }

    /// Asks for a confirmation if the number of repetitions is above [`UNCONFIRMED`], unless the
    /// user entered it at a prompt. Scripts need no confirmation.
    fn confirm(&mut self, verb: &str, request: &Request) -> Result<(), Failure> {
        let Request { key, repetition, asked, .. } = request;
        if *repetition <= UNCONFIRMED || *asked || !io::stdin().is_terminal() {
            return Ok(());
        }
        let (key, last) = (printable(key.as_bytes()), repetition - 1);
        // The line editor shows the question as its prompt. Without the editor, the message must
        // contain the question.
        let question = "Go on? (y/n): ";
        let asked = if self.lines.is_terminal() { "" } else { question };
        say(format_args!(
            "This {verb} {repetition} keys, {key}-0 to {key}-{last}: a number at the end repeats the \
             command. {asked}"
        ));
        let answer = answered(self.lines.ask_user(question))?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::usage("nothing was done; a value with spaces needs quotes")),
        }
    }

    /// Parses the arguments of a command. If it has none and `self.asks` is true, prompts for them.
    fn complete(&mut self, words: Vec<String>, valued: bool) -> Result<Request, Failure> {
        let asks = self.asks && words.is_empty();
        let mut words = words.into_iter();
        let key = match words.next() {
            Some(key) => key,
            None if asks && valued => self.ask("Enter starting key: ")?.trim().to_owned(),
            None if asks => self.ask("Enter key: ")?.trim().to_owned(),
            None => return Err(Failure::usage("the key is missing")),
        };
        let value = match if valued { words.next() } else { Some(String::new()) } {
            Some(value) => value,
            None if asks => self.ask("Enter starting value: ")?,
            None => return Err(Failure::usage("the value is missing; an empty one is \"\"")),
        };
        // As in gometa, only Add and Set prompt for the number of repetitions.
        let asked = asks && valued;
        let repetition = match words.next() {
            Some(word) => word,
            None if asked => self.ask("Enter repetition: ")?,
            None => String::new(),
        };
        if words.next().is_some() {
            return Err(too_many());
        }
        Ok(Request { key, value, repetition: times(&repetition)?, asked })
    }

    fn ask(&mut self, prompt: &str) -> Result<String, Failure> {
        answered(self.lines.ask(prompt))
    }
}

/// Returns the text that was read after a prompt, or an error if there is none.
fn answered(line: Line) -> Result<String, Failure> {
    match line {
        Line::Text(line) => text(line),
        Line::TooLong => Err(Failure::usage("the line is longer than any value")),
        Line::Cancelled => Err(Failure::usage("cancelled")),
        Line::Broken(why) => Err(Failure::usage(why)),
        Line::End => Err(Failure::new(USAGE, "the input ended in the middle of a command")),
    }
}

/// Adds `--output json` to the arguments of a subcommand, if it accepts this option and the user
/// has not typed it.
fn with_json(name: &str, words: &[String]) -> Vec<String> {
    let cli = Cli::command();
    // The option belongs to the innermost command, such as `list` in `member list`.
    let inner = words.first().and_then(|word| cli.find_subcommand(name)?.find_subcommand(word));
    let (commands, rest) = words.split_at(usize::from(inner.is_some()));
    let option = ["--output", "json"].map(str::to_owned);
    let all: Vec<String> = [commands, &option, rest].concat();
    let line = ["zabkeeper", name].into_iter().chain(all.iter().map(String::as_str));
    match spelling::parse(line.map(OsString::from)) {
        Ok(_) => all,
        Err(_) => words.to_vec(),
    }
}

fn text(line: Vec<u8>) -> Result<String, Failure> {
    let other = "the line is not UTF-8; other bytes can be stored by `zabkeeper set KEY -`";
    String::from_utf8(line).map_err(|_| Failure::usage(other))
}

/// Parses the number of repetitions, which is 1 by default.
fn times(word: &str) -> Result<u32, Failure> {
    match word.trim() {
        "" => Ok(1),
        word => match word.parse() {
            Ok(times @ 1..) => Ok(times),
            _ => {
                let shown = printable(word.as_bytes());
                let what = "is not a number of repetitions; put a value with spaces in quotes";
                Err(Failure::usage(format_args!("'{shown}' {what}")))
            }
        },
    }
}

impl Request {
    /// The pairs of keys and values. If the command is repeated, a number is appended to each key
    /// and value.
    fn each(&self) -> impl Iterator<Item = (String, String)> + '_ {
        let numbered = |index: u32| match self.repetition {
            1 => (self.key.clone(), self.value.clone()),
            _ => (format!("{}-{index}", self.key), format!("{}-{index}", self.value)),
        };
        (0..self.repetition).map(numbered)
    }

    /// Adds the number of completed repetitions to an error.
    fn stopped(&self, done: usize, failure: Failure) -> Failure {
        if done == 0 {
            return failure;
        }
        let Failure { code, text } = failure;
        let (code, all) = (tree::code_after(done, code), self.repetition);
        Failure::new(code, format_args!("{text}; {done} of {all} were done"))
    }
}

fn too_many() -> Failure {
    Failure::usage("too many words; put a value with spaces in quotes")
}

#[cfg(test)]
mod tests {
    use super::super::exit::{NOT_DONE, UNKNOWN};
    use super::*;

    fn each(repetition: u32) -> Vec<(String, String)> {
        let request =
            Request { key: "k".to_owned(), value: "v".to_owned(), repetition, asked: false };
        request.each().collect()
    }

    #[test]
    fn a_repetition_numbers_keys_and_values() {
        let pair = |k: &str, v: &str| (k.to_owned(), v.to_owned());
        assert_eq!(each(1), [pair("k", "v")]);
        assert_eq!(each(2), [pair("k-0", "v-0"), pair("k-1", "v-1")]);
    }

    #[test]
    fn an_error_after_a_success_does_not_claim_that_nothing_was_done() {
        let (key, value) = ("k".to_owned(), "v".to_owned());
        let request = Request { key, value, repetition: 9, asked: false };
        let stopped = |done| {
            let Failure { code, text } = request.stopped(done, Failure::new(NOT_DONE, "no leader"));
            (code, text)
        };
        assert_eq!(stopped(0), (NOT_DONE, "no leader".to_owned()));
        assert_eq!(stopped(5), (UNKNOWN, "no leader; 5 of 9 were done".to_owned()));
    }

    #[test]
    fn a_repetition_is_a_number_from_1_on() {
        assert_eq!((times("").unwrap(), times(" 3 ").unwrap()), (1, 3));
        for wrong in ["0", "-1", "x", "1.5", "99999999999"] {
            assert_eq!(times(wrong).unwrap_err().code, USAGE, "{wrong}");
        }
    }
}
