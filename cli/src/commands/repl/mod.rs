//! `zabkeeper client`: commands from a terminal or a pipe.

mod completion;
mod input;
mod request;
mod syntax;

use super::kv::{get, list};
use super::status;
use crate::exit::{Failure, NOT_EXECUTED, OTHER_FAILURE, USAGE_ERROR, ignore_broken_pipe};
use crate::keys;
use crate::options::{CONFIG_ENV_VAR, ConnectOptions, ENDPOINTS_ENV_VAR, TIMEOUT_ENV_VAR};
use crate::output::{self, OutputFormat, print_stderr, printable};
use clap::Args;
use completion::ReplHelper;
use input::{InputLine, LineReader};
use request::{RepeatedRequest, parse_repetitions, refuse_version};
use signal_hook::consts::SIGINT;
use std::io::{self, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::process::{self, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
pub(crate) use syntax::ProgramSyntax;
use zabkeeper_client::{Client, ClientError, Listing, Operations, Options, Written};
use zabkeeper_core::types::{Payload, ReadLevel, Revision};
use zabkeeper_server::cluster_status::ClusterStatus;
use zabkeeper_server::formats::words::split_words;
use zabkeeper_tree::api::Path;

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
const MAX_UNCONFIRMED_REPETITIONS: u32 = 3;

#[derive(Args, Debug)]
#[command(after_help = "\
At a terminal, type a whole command, or only its name to be asked for the rest:
  Add answer 42            create a key
  Set answer 43            set a key
  Set key value 1000       set key-0 ... key-999 to value-0 ... value-999
  Get answer               print a value
  Delete answer            delete a key
  List                     list the keys below the root
  Status                   show all nodes
  help, quit

Put words with spaces between \" or '. No other characters are special.

Commands can also come from a pipe. The exit code is that of the first command that failed:
  printf 'Set answer 42\\nGet answer\\n' | zabkeeper client")]
pub(crate) struct ClientArgs {
    /// Ask for missing arguments, even if stdin is not a terminal
    #[arg(long, hide = true)]
    pub(crate) prompts: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectOptions,
}

/// A function that sets, creates or deletes a key, such as [`Client::set`]. A deletion ignores the
/// value.
type WriteFn = fn(&mut Client, &Path, Payload) -> Result<Written, ClientError>;

/// Whether the client reads another command.
enum ReplAction {
    Continue,
    Quit,
}

/// Runs the commands until the end of the input.
pub(crate) fn run(args: &ClientArgs, syntax: ProgramSyntax) -> Result<(), Failure> {
    let mut endpoints = args.connect.endpoints()?;
    // Unusable files are reported before the first prompt.
    args.connect.tls()?;
    let mut reader = LineReader::new();
    let first_line = choose_host(&mut reader, &mut endpoints)?;
    let options = args.connect.options_for(endpoints.clone())?;
    reader.set_helper(|| ReplHelper::new(options.clone(), &syntax.command));
    if reader.is_terminal() {
        writeln!(
            io::stdout().lock(),
            "Type help for the commands. Tab completes commands and keys."
        )?;
    }
    let mut repl = Repl {
        client: Client::open(options.clone())?,
        options,
        endpoints,
        prompts_for_args: reader.is_terminal() || args.prompts,
        connect: args.connect.clone(),
        reader,
        syntax,
        exits_on_ctrl_c: Arc::new(AtomicBool::new(true)),
    };
    if repl.reader.is_terminal() {
        // While `interruptible` is true, Ctrl-C keeps its default action, which ends this process.
        let interruptible = Arc::clone(&repl.exits_on_ctrl_c);
        signal_hook::flag::register_conditional_default(SIGINT, interruptible)?;
    }
    match repl.execute_all(first_line) {
        // At a terminal, the exit code is 0, because the user has already seen the errors.
        Some(code) if !repl.reader.is_terminal() => Err(Failure::new(code, "")),
        _ => Ok(()),
    }
}

/// Lets the user choose one of several hosts. If a script begins with a command instead of a
/// choice, returns this command, and leaves all hosts available.
fn choose_host(
    reader: &mut LineReader,
    endpoints: &mut Vec<String>,
) -> Result<Option<InputLine>, Failure> {
    let hosts = endpoints.clone();
    // A script for gometa names a host even if there is only one.
    if hosts.len() < 2 && reader.is_terminal() {
        return Ok(None);
    }
    if reader.is_terminal() {
        let mut out = io::stdout().lock();
        for (index, host) in hosts.iter().enumerate() {
            writeln!(out, "\t{index} - {}", printable(host.as_bytes()))?;
        }
    }
    loop {
        let line = reader.next_line("Select host (number; Enter for any): ");
        let typed = match &line {
            InputLine::Text(text) => std::str::from_utf8(text).map(str::trim),
            InputLine::Cancelled => return Ok(Some(InputLine::Eof)),
            InputLine::TooLong | InputLine::Eof | InputLine::Failed(_) => return Ok(Some(line)),
        };
        let chosen = typed.map(|text| (text, text.parse::<usize>()));
        let message = match chosen {
            Ok(("", _)) => return Ok(None),
            Ok((text, Ok(index))) => match hosts.get(index) {
                Some(host) => {
                    *endpoints = vec![host.clone()];
                    return Ok(None);
                }
                None => format!("'{text}' is not a number from 0 to {}", hosts.len() - 1),
            },
            Ok(_) | Err(_) if !reader.is_terminal() => return Ok(Some(line)),
            Ok((text, _)) => format!("'{text}' is not a number from 0 to {}", hosts.len() - 1),
            Err(_) => "that is not a number".to_owned(),
        };
        if !reader.is_terminal() {
            return Err(Failure::usage(message));
        }
        print_stderr(format_args!("{}", output::escape_controls(&message)));
    }
}

struct Repl {
    client: Client,
    options: Options,
    endpoints: Vec<String>,
    connect: ConnectOptions,
    reader: LineReader,
    syntax: ProgramSyntax,
    /// True if a command without arguments prompts for them, as in Couchbase's gometa.
    prompts_for_args: bool,
    /// True while Ctrl-C may end this client. False while a subcommand runs, because Ctrl-C should
    /// then end only the subcommand.
    exits_on_ctrl_c: Arc<AtomicBool>,
}

impl Repl {
    /// Executes `first_line` and all further input. Returns the exit code of the first command that
    /// failed.
    fn execute_all(&mut self, mut first_line: Option<InputLine>) -> Option<u8> {
        let mut first_error_code = None;
        loop {
            let line = first_line.take().unwrap_or_else(|| self.reader.read_command(PROMPT));
            let result = match line {
                InputLine::Text(text) => self.execute_line(&text),
                InputLine::TooLong => Err(Failure::usage("the line is longer than any command")),
                InputLine::Cancelled => continue,
                InputLine::Eof => return first_error_code,
                InputLine::Failed(reason) => {
                    let code = self.with_line_number(Failure::usage(reason)).report_code();
                    return first_error_code.or(Some(code));
                }
            };
            match result {
                Ok(ReplAction::Continue) => {}
                Ok(ReplAction::Quit) => return first_error_code,
                // The output pipe is closed, but the remaining commands must still be executed.
                Err(failure) if failure.code == 0 => {}
                Err(failure) => {
                    let code = self.with_line_number(failure).report_code();
                    first_error_code = first_error_code.or(Some(code));
                    // The remaining pasted commands may depend on the failed one.
                    if self.reader.discard_pasted_lines() {
                        print_stderr(format_args!("The remaining pasted lines were not executed."));
                    }
                }
            }
        }
    }

    fn execute_line(&mut self, line: &[u8]) -> Result<ReplAction, Failure> {
        let line = decode_utf8(line.to_vec())?;
        // Each of several concatenated scripts may begin with a byte order mark.
        let line = line.trim_start_matches('\u{feff}');
        self.execute(line).map_err(|failure| failure.with_hint(line))
    }

    fn execute(&mut self, line: &str) -> Result<ReplAction, Failure> {
        let mut words = split_words(line).map_err(Failure::usage)?.into_iter();
        let Some(name) = words.next() else {
            return Ok(ReplAction::Continue);
        };
        let words: Vec<_> = words.collect();
        match name.to_ascii_lowercase().as_str() {
            name if self.syntax.needs_subcommand(name, &words) => {
                self.run_subcommand(name, &words)?;
            }
            "add" | "create" => self.write("creates", words, Client::add)?,
            "set" | "put" => {
                refuse_version(&words, 2, "cas KEY VALUE")?;
                self.write("sets", words, Client::set)?;
            }
            "delete" | "del" | "rm" => self.delete(words)?,
            "get" => self.get(words)?,
            "list" | "ls" => self.list(words)?,
            "status" if !words.is_empty() => self.run_subcommand("status", &words)?,
            "status" => {
                let status = ClusterStatus::query_with_options(&self.options)?;
                status::print(&status, self.connect.output, &mut io::stdout().lock())?;
                if status.leader().is_none() {
                    return Err(Failure::new(NOT_EXECUTED, status.describe_missing_leader()));
                }
            }
            "help" | "?" => {
                let others = self.external_commands();
                let mut out = io::stdout().lock();
                writeln!(out, "{HELP}\n\nThe commands of the command line work too, such as")?;
                writeln!(out, "  cas --help\n  watch app\nThese are: {}", others.join(", "))?;
            }
            "quit" | "exit" => return Ok(ReplAction::Quit),
            other if self.external_commands().iter().any(|name| name == other) => {
                self.run_subcommand(other, &words)?;
            }
            _ => {
                let name = output::excerpt(&name);
                let text = format!("there is no command '{name}'; type help to list the commands");
                return Err(Failure::usage(text));
            }
        }
        Ok(ReplAction::Continue)
    }

    fn external_commands(&self) -> Vec<String> {
        completion::external_commands(&self.syntax.command)
    }

    /// Runs a subcommand of `zabkeeper` as a separate process, with the same endpoints, TLS
    /// settings, time limit and output format.
    fn run_subcommand(&self, name: &str, words: &[String]) -> Result<(), Failure> {
        let spawn_failure =
            |error| Failure::new(OTHER_FAILURE, format_args!("cannot run {name}: {error}"));
        // `-` stands for stdin, except after `--value`, where it is the value itself.
        let before = std::iter::once("").chain(words.iter().map(String::as_str));
        let mut pairs = before.zip(words);
        let reads_stdin = pairs.any(|(before, word)| word == "-" && before != "--value");
        let accepts_stdin = matches!(name, "cas" | "import" | "set" | "put" | "add" | "create");
        if reads_stdin && accepts_stdin && !self.reader.is_terminal() {
            let text = "in a script, stdin contains the commands, so `-` cannot stand for it";
            return Err(Failure::usage(text));
        }
        // If an update has deleted the file of this program, run the program through
        // `/proc/self/exe`.
        let program = std::env::current_exe().map_err(spawn_failure)?;
        let program = if program.exists() { program } else { "/proc/self/exe".into() };
        let mut command = process::Command::new(program);
        command.arg0("zabkeeper").arg(name);
        match self.connect.output {
            OutputFormat::Text => command.args(words),
            OutputFormat::Json => command.args(self.syntax.with_json_output(name, words)),
        };
        command.env(ENDPOINTS_ENV_VAR, self.endpoints.join(","));
        match self.connect.config.as_ref().filter(|file| file.is_file()) {
            Some(file) => command.env(CONFIG_ENV_VAR, file),
            None => command.env_remove(CONFIG_ENV_VAR),
        };
        command.envs(self.connect.tls_variables()?);
        command.env(TIMEOUT_ENV_VAR, format!("{}ms", self.connect.timeout.as_millis()));
        // In a script, stdin contains the next commands, which the subcommand must not read.
        if !self.reader.is_terminal() {
            command.stdin(Stdio::null());
        }
        // Ctrl-C ends the subcommand, but not this client.
        self.exits_on_ctrl_c.store(false, Ordering::Relaxed);
        let result = command.status();
        self.exits_on_ctrl_c.store(true, Ordering::Relaxed);
        match result.map_err(spawn_failure)?.code() {
            Some(0) => Ok(()),
            // The subcommand has already reported why it failed, so the error has no message.
            code => Err(Failure::new(
                code.and_then(|code| code.try_into().ok()).unwrap_or(OTHER_FAILURE),
                "",
            )),
        }
    }

    /// Adds the line number to an error in a script.
    fn with_line_number(&self, failure: Failure) -> Failure {
        if self.reader.is_terminal() || failure.message.is_empty() {
            failure
        } else {
            let Failure { code, message: text } = failure;
            Failure::new(code, format_args!("line {}: {text}", self.reader.line_number()))
        }
    }

    fn write(&mut self, verb: &str, words: Vec<String>, send: WriteFn) -> Result<(), Failure> {
        let request = self.read_request(words, true)?;
        self.confirm(verb, &request)?;
        self.send_repeated(&request, send)
    }

    fn delete(&mut self, words: Vec<String>) -> Result<(), Failure> {
        refuse_version(&words, 1, "delete KEY")?;
        let request = self.read_request(words, false)?;
        self.confirm("deletes", &request)?;
        self.send_repeated(&request, |client, path, _| client.delete(path, false))
    }

    /// Sends a write for each key of the request, and prints the results.
    fn send_repeated(&mut self, request: &RepeatedRequest, send: WriteFn) -> Result<(), Failure> {
        let mut last_revision = None;
        for (completed, (key, value)) in request.key_value_pairs().enumerate() {
            let path = keys::parse_path(&key)
                .map_err(|failure| request.add_progress_to_failure(completed, failure))?;
            let written = send(&mut self.client, &path, value.into_bytes().into());
            let Written { revision, stat } = written.map_err(|error| match completed {
                0 => keys::key_failure(&path, error),
                _ => {
                    request.add_progress_to_failure(completed, keys::failure_with_key(&path, error))
                }
            })?;
            let print_result =
                output::print_write_result(self.connect.output, &path, revision, &stat);
            ignore_broken_pipe(print_result.map_err(Failure::from))
                .map_err(|failure| request.add_progress_to_failure(completed + 1, failure))?;
            last_revision = Some(revision);
        }
        self.print_summary(request.repetitions, last_revision)
    }

    fn get(&mut self, words: Vec<String>) -> Result<(), Failure> {
        let request = self.read_request(words, false)?;
        for (key, _) in request.key_value_pairs() {
            let path = keys::parse_path_or_root(&key)?;
            let read = self.client.get(&path, ReadLevel::Linearizable)?;
            get::print_read(read, &path, None, self.connect.output, true)?;
        }
        Ok(())
    }

    fn list(&mut self, words: Vec<String>) -> Result<(), Failure> {
        let mut words = words.into_iter();
        let path = match words.next() {
            None => Path::root(),
            Some(key) => keys::parse_list_path(&key)?,
        };
        if words.next().is_some() {
            return Err(too_many_words());
        }
        let listing = Listing::below(path);
        let output = self.connect.output;
        list::print_listing(&mut self.client, listing, None, ReadLevel::Linearizable, output)
    }

    fn print_summary(&self, count: u32, last_revision: Option<Revision>) -> Result<(), Failure> {
        if let (OutputFormat::Text, Some(revision)) = (self.connect.output, last_revision) {
            let summary = match count {
                1 => "Done".to_owned(),
                count => format!("Done {count} times, last"),
            };
            writeln!(io::stdout().lock(), "{summary} at revision {revision}.")?;
        }
        Ok(())
    }

    /// Asks for a confirmation if the number of repetitions is above
    /// [`MAX_UNCONFIRMED_REPETITIONS`], unless the user entered it at a prompt. Scripts need no
    /// confirmation.
    fn confirm(&mut self, verb: &str, request: &RepeatedRequest) -> Result<(), Failure> {
        let RepeatedRequest { key, repetitions, count_was_prompted, .. } = request;
        if *repetitions <= MAX_UNCONFIRMED_REPETITIONS
            || *count_was_prompted
            || !io::stdin().is_terminal()
        {
            return Ok(());
        }
        let key = printable(key.as_bytes());
        let last = repetitions - 1;
        // The line editor shows the question as its prompt. Without the editor, the message must
        // contain the question.
        let question = "Go on? (y/n): ";
        let inline_question = if self.reader.is_terminal() { "" } else { question };
        print_stderr(format_args!(
            "This {verb} {repetitions} keys, {key}-0 to {key}-{last}: a number at the end repeats the \
             command. {inline_question}"
        ));
        let answer = prompt_input(self.reader.read_unpasted_line(question))?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::usage("nothing was done; a value with spaces needs quotes")),
        }
    }

    /// Parses the arguments of a command. If it has none and `self.prompts_for_args` is true,
    /// prompts for them.
    fn read_request(
        &mut self,
        words: Vec<String>,
        needs_value: bool,
    ) -> Result<RepeatedRequest, Failure> {
        let should_prompt = self.prompts_for_args && words.is_empty();
        let mut words = words.into_iter();
        let key = match words.next() {
            Some(key) => key,
            None if should_prompt && needs_value => {
                self.prompt_for("Enter starting key: ")?.trim().to_owned()
            }
            None if should_prompt => self.prompt_for("Enter key: ")?.trim().to_owned(),
            None => return Err(Failure::usage("the key is missing")),
        };
        let typed_value = if needs_value { words.next() } else { Some(String::new()) };
        let value = match typed_value {
            Some(value) => value,
            None if should_prompt => self.prompt_for("Enter starting value: ")?,
            None => return Err(Failure::usage("the value is missing; an empty one is \"\"")),
        };
        // As in gometa, only Add and Set prompt for the number of repetitions.
        let count_was_prompted = should_prompt && needs_value;
        let repetitions = match words.next() {
            Some(word) => word,
            None if count_was_prompted => self.prompt_for("Enter repetition: ")?,
            None => String::new(),
        };
        if words.next().is_some() {
            return Err(too_many_words());
        }
        Ok(RepeatedRequest {
            key,
            value,
            repetitions: parse_repetitions(&repetitions)?,
            count_was_prompted,
        })
    }

    fn prompt_for(&mut self, prompt: &str) -> Result<String, Failure> {
        prompt_input(self.reader.next_line(prompt))
    }
}

/// Returns the text that was read after a prompt, or an error if there is none.
fn prompt_input(line: InputLine) -> Result<String, Failure> {
    match line {
        InputLine::Text(line) => decode_utf8(line),
        InputLine::TooLong => Err(Failure::usage("the line is longer than any value")),
        InputLine::Cancelled => Err(Failure::usage("cancelled")),
        InputLine::Failed(reason) => Err(Failure::usage(reason)),
        InputLine::Eof => {
            Err(Failure::new(USAGE_ERROR, "the input ended in the middle of a command"))
        }
    }
}

fn decode_utf8(line: Vec<u8>) -> Result<String, Failure> {
    let message = "the line is not UTF-8; other bytes can be stored by `zabkeeper set KEY -`";
    String::from_utf8(line).map_err(|_| Failure::usage(message))
}

fn too_many_words() -> Failure {
    Failure::usage("too many words; put a value with spaces in quotes")
}
