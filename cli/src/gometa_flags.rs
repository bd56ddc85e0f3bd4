//! Alternative spellings of the command line for users of Couchbase's gometa, whose flags have a
//! single dash, as is usual in Go.

use crate::command_line::{self, Cli};
use crate::{habits, main_help};
use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory, Error, Parser};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Help text for users of gometa's flags.
const GOMETA_USAGE: &str = "\
Usage:
  gometa -config=FILE                # run one node
  gometa -client=true -config=FILE   # talk to an ensemble
  gometa -watcher=true -config=FILE  # run a node that does not vote
With -watch-stdin, a node stops when stdin ends or receives a line.
See `zabkeeper --help` for more commands.
";

/// Parses a command line, including the program's name. If the program was called as `gometa`, or
/// with one of gometa's flags first, its arguments are parsed as gometa's flags.
pub(super) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, Error> {
    let args: Vec<_> = args.into_iter().collect();
    let name = args.first().and_then(|program| Path::new(program).file_name());
    if name == Some(OsStr::new("gometa")) {
        return parse_translated(translate_gometa_flags(args.get(1..).unwrap_or_default())?);
    }
    if !args.get(1).is_some_and(|first| is_gometa_flag(first)) {
        return parse_with_command(&args);
    }
    match translate_gometa_flags(&args[1..]) {
        Ok(words) => parse_translated(words),
        // `-config` may also precede a command, as in `-config FILE get key`.
        Err(_) if names_a_command(&args[1..]) => parse_with_command(&args),
        Err(error) => Err(error),
    }
}

fn parse_translated(words: Vec<OsString>) -> Result<Cli, Error> {
    let mut cli = Cli::try_parse_from(words)?;
    if let command_line::Command::Server(args) = &mut cli.command {
        args.has_gometa_flags = true;
    }
    Ok(cli)
}

/// Only a single dash counts. Otherwise, `zabkeeper --config FILE` with a forgotten command would
/// start a node. `--watch-stdin` is the exception, because no client command has it.
fn is_gometa_flag(word: &OsStr) -> bool {
    let name = word.as_bytes().split(|byte| *byte == b'=').next();
    matches!(name, Some(b"-config" | b"-client" | b"-watcher" | b"-watch-stdin" | b"--watch-stdin"))
}

/// True if a word is neither a flag nor the file after `-config`.
fn names_a_command(words: &[OsString]) -> bool {
    words.array_windows().any(|[flag, word]| {
        let is_file = matches!(flag.as_bytes(), b"-config" | b"--config");
        !is_file && !word.as_bytes().starts_with(b"-")
    })
}

/// Parses a command line in this program's own syntax.
fn parse_with_command(args: &[OsString]) -> Result<Cli, Error> {
    // A key or a value may look like a misspelled option, and must not be corrected. So first try
    // to parse the command line as it was typed.
    Cli::try_parse_from(args)
        .or_else(|_| parse_or_help(&normalize_long_options(args.to_vec())))
        .or_else(|error| {
            if !error.use_stderr() {
                return Err(error);
            }
            let words = normalize_long_options(args.to_vec());
            parse_or_help(&habits::translate(&Cli::command(), words)?)
        })
        .map_err(|error| reject_accidental_help(error, args))
        .and_then(|cli| check_args_before_double_dash(cli, args))
}

/// Builds the text of the main help only if it may be shown.
fn parse_or_help(words: &[OsString]) -> Result<Cli, Error> {
    Cli::try_parse_from(words).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let program = main_help::with_grouped_commands(Cli::command());
            program.try_get_matches_from(words).err().unwrap_or(error)
        }
        _ => error,
    })
}

/// Refuses a command line in which the first word of the program to run has taken the place of a
/// missing key or value, as in `lock $UNSET -- nice job`.
fn check_args_before_double_dash(cli: Cli, words: &[OsString]) -> Result<Cli, Error> {
    let (program, expected) = match &cli.command {
        command_line::Command::Lock(lock) | command_line::Command::Elect(lock) => {
            (&lock.program, "the key")
        }
        command_line::Command::Register(register) => (&register.program, "the key and the value"),
        _ => return Ok(cli),
    };
    let own_args = &words[..words.len().saturating_sub(program.command.len())];
    match own_args.iter().skip_while(|word| *word != "--").nth(1) {
        // A key or value that looks like an option can only be written after `--`.
        Some(word) if !word.as_bytes().starts_with(b"-") => {
            let text = format!(
                "an argument is missing: write {expected} before '--', and the command after it\n\n  \
                 tip: if you used a variable, check that it is set\n"
            );
            Err(Error::raw(ErrorKind::MissingRequiredArgument, text))
        }
        _ => Ok(cli),
    }
}

/// Returns an error instead of the help text if the user has typed a word such as `-http`. Clap
/// reads it as `-h`, but it is probably a value. After printing the help text, the program would
/// exit with code 0, as if the value had been stored.
fn reject_accidental_help(error: Error, args: &[OsString]) -> Error {
    let is_help_flag = |arg: &OsString| matches!(arg.as_bytes(), b"-h" | b"--help" | b"-help");
    if error.kind() != ErrorKind::DisplayHelp || args.iter().any(is_help_flag) {
        return error;
    }
    let Some(value) = args.iter().find(|arg| arg.as_bytes().starts_with(b"-h")) else {
        return error;
    };
    let value = value.to_string_lossy();
    let text = format!(
        "unexpected argument '{value}' found\n\n  tip: to pass '{value}' as a value, use '-- {value}'\n"
    );
    Error::raw(ErrorKind::UnknownArgument, text)
}

/// Translates gometa's flags into a command line of this program.
fn translate_gometa_flags(flags: &[OsString]) -> Result<Vec<OsString>, Error> {
    let usage_error = |message: String| {
        Error::raw(ErrorKind::UnknownArgument, format!("{message}\n\n{GOMETA_USAGE}"))
    };
    let mut client = false;
    let mut watcher = false;
    // gometa's default is true, which would stop a service without stdin at once.
    let mut watch_stdin = false;
    let mut config = None;
    let mut flags = flags.iter();
    while let Some(flag) = flags.next() {
        let flag_text = flag.to_string_lossy();
        let bytes = flag.as_bytes();
        let Some(bytes) = bytes.strip_prefix(b"--").or_else(|| bytes.strip_prefix(b"-")) else {
            return Err(usage_error(format!("gometa takes flags only, not '{flag_text}'")));
        };
        let (name, value) = match bytes.iter().position(|byte| *byte == b'=') {
            Some(at) => (&bytes[..at], Some(OsStr::from_bytes(&bytes[at + 1..]).to_owned())),
            None => (bytes, None),
        };
        let boolean = |value: Option<OsString>| {
            parse_go_bool(value.as_deref())
                .ok_or_else(|| usage_error(format!("'{flag_text}' is neither true nor false")))
        };
        match name {
            b"config" => {
                let value = value.or_else(|| flags.next().cloned());
                config = Some(value.ok_or_else(|| usage_error("-config needs a file".to_owned()))?);
            }
            b"client" => client = boolean(value)?,
            b"watcher" => watcher = boolean(value)?,
            b"watch-stdin" => watch_stdin = boolean(value)?,
            b"h" | b"help" => {
                let mut help = Command::new("gometa").override_help(GOMETA_USAGE);
                return help.try_get_matches_from_mut(["gometa", "--help"]).map(|_| Vec::new());
            }
            _ => return Err(usage_error(format!("gometa has no flag '{flag_text}'"))),
        }
    }
    let config = config.ok_or_else(|| usage_error("-config=FILE is missing".to_owned()))?;
    // If both `-client` and `-watcher` are set, start the client, as gometa does.
    let words: &[&str] = match (client, watcher) {
        (true, _) => &["zabkeeper", "client", "--prompts", "--config"],
        (false, true) => &["zabkeeper", "server", "--learner", "--config"],
        (false, false) => &["zabkeeper", "server", "--config"],
    };
    let mut words: Vec<OsString> = words.iter().map(OsString::from).chain([config]).collect();
    // The client reads its commands from stdin, so the flag does not apply to it.
    if watch_stdin && !client {
        words.push("--watch-stdin".into());
    }
    Ok(words)
}

/// Parses the value of a boolean flag as Go does, where a flag without a value is true.
fn parse_go_bool(value: Option<&OsStr>) -> Option<bool> {
    match value.map(OsStr::as_bytes) {
        None | Some(b"1" | b"t" | b"T" | b"true" | b"TRUE" | b"True") => Some(true),
        Some(b"0" | b"f" | b"F" | b"false" | b"FALSE" | b"False") => Some(false),
        Some(_) => None,
    }
}

/// Adds a second dash to long options that were typed with only one. Does not change the values of
/// options, or the command line of a program to run.
fn normalize_long_options(args: Vec<OsString>) -> Vec<OsString> {
    let top = Cli::command();
    let mut long_names = BTreeSet::new();
    collect_long_options(&top, &mut long_names);
    let mut command = &top;
    let mut positionals = top.get_positionals();
    let mut args = args.into_iter();
    // The first word is the name of this program.
    let mut normalized: Vec<OsString> = args.next().into_iter().collect();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy().into_owned();
        let name = text.split_once('=').map_or(text.as_str(), |(name, _)| name);
        let is_known = name.strip_prefix('-').is_some_and(|name| long_names.contains(name));
        normalized.push(if is_known { [OsStr::new("-"), &arg].into_iter().collect() } else { arg });
        if text == "--" {
            break;
        }
        if text.starts_with('-') && text != "-" {
            if takes_value(command, &text) {
                normalized.extend(args.next());
            }
        } else if let Some(subcommand) = command.find_subcommand(&text) {
            command = subcommand;
            positionals = subcommand.get_positionals();
        } else if positionals.next().is_some_and(Arg::is_trailing_var_arg_set) {
            // The command line of the program to run begins here, and must not change.
            break;
        }
    }
    normalized.extend(args);
    normalized
}

/// True if the word after this option is its value.
fn takes_value(command: &Command, option: &str) -> bool {
    let name = option.trim_start_matches('-');
    let mut options = command.get_arguments().filter(|arg| {
        arg.get_long() == Some(name)
            || arg.get_short().is_some_and(|short| name.chars().eq([short]))
    });
    options.any(|arg| arg.get_action().takes_values())
}

fn collect_long_options(command: &Command, long_names: &mut BTreeSet<String>) {
    let longs = command.get_arguments().filter_map(Arg::get_long);
    long_names.extend(longs.filter(|long| long.len() > 1).map(str::to_owned));
    command.get_subcommands().for_each(|command| collect_long_options(command, long_names));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::Command;
    use crate::output::OutputFormat;
    use std::assert_matches;

    fn parse_command(line: &str) -> Result<Command, Error> {
        parse(line.split_whitespace().map(OsString::from)).map(|cli| cli.command)
    }

    #[test]
    fn a_program_called_gometa_takes_gometas_flags() {
        for line in ["gometa -config=a.json", "/usr/bin/gometa --config a.json -client=false"] {
            let command = parse_command(line).unwrap();
            assert_matches!(
                command,
                Command::Server(a) if a.config.as_deref() == Some(Path::new("a.json"))
            );
        }
        let Ok(Command::Server(args)) = parse_command("gometa -watcher=true -config=a.json") else {
            panic!()
        };
        assert!(args.learner);
        for line in ["gometa -client=true -config=a.json", "gometa -config a.json -client"] {
            let Ok(Command::Client(args)) = parse_command(line) else { panic!("{line}") };
            assert_eq!(args.connect.config.as_deref(), Some(Path::new("a.json")));
            assert!(args.prompts);
        }
        for line in
            ["gometa", "gometa -config", "gometa -client=x -config=a", "gometa -x", "gometa a"]
        {
            let error = parse_command(line).unwrap_err();
            assert!(error.to_string().contains("-client=true -config=FILE"), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
        let help = parse_command("gometa -help").unwrap_err();
        assert_eq!(help.exit_code(), 0);
        assert!(help.to_string().starts_with("Usage:\n  gometa -config=FILE"), "{help}");
    }

    #[test]
    fn gometas_flags_are_recognised_by_the_first_argument() {
        for (line, is_learner) in [
            ("zabkeeper -config=a.json", false),
            ("zabkeeper -config a.json", false),
            ("zabkeeper -client=false -config=a.json", false),
            ("zabkeeper -watcher=true -config=a.json", true),
        ] {
            let Ok(Command::Server(args)) = parse_command(line) else { panic!("{line}") };
            assert_eq!(args.config.as_deref(), Some(Path::new("a.json")));
            assert_eq!(args.learner, is_learner, "{line}");
        }
        for line in ["zabkeeper -client=true -config=a.json", "zabkeeper -config a.json -client"] {
            let Ok(Command::Client(args)) = parse_command(line) else { panic!("{line}") };
            assert_eq!(args.connect.config.as_deref(), Some(Path::new("a.json")));
            assert!(args.prompts);
        }
        for line in ["zabkeeper -client=true", "zabkeeper -config", "zabkeeper -config a -x"] {
            let error = parse_command(line).unwrap_err();
            assert!(error.to_string().contains("-client=true -config=FILE"), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[test]
    fn watch_stdin_has_all_spellings_of_go_and_is_off_by_default() {
        let watches = |line: &str| match parse_command(line) {
            Ok(Command::Server(args)) => args.watch_stdin,
            other => panic!("{line}: {other:?}"),
        };
        let on = ["", "=1", "=t", "=T", "=true", "=TRUE", "=True"];
        let off = ["=0", "=f", "=F", "=false", "=FALSE", "=False"];
        for value in on.iter().chain(&off) {
            for flag in ["-watch-stdin", "--watch-stdin"] {
                for line in [
                    format!("gometa {flag}{value} -config a"),
                    format!("zabkeeper {flag}{value} -config a"),
                    format!("zabkeeper -watcher -config=a {flag}{value}"),
                ] {
                    assert_eq!(watches(&line), on.contains(value), "{line}");
                }
            }
        }
        assert!(!watches("gometa -config a"));
        assert!(!watches("gometa -watch-stdin -config a -watch-stdin=false"));
        let client = parse_command("gometa -watch-stdin -client -config a");
        assert_matches!(client, Ok(Command::Client(_)));
        for flag in ["-watch-stdin=yes", "-watch-stdin=", "-watch-stdin false"] {
            let error = parse_command(&format!("zabkeeper {flag} -config a")).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{flag}");
        }
    }

    #[test]
    fn config_before_a_command_or_with_two_dashes_starts_no_node() {
        for line in ["zabkeeper -config=a.json get key", "zabkeeper -config a.json get key"] {
            let Ok(Command::Get(args)) = parse_command(line) else { panic!("{line}") };
            assert_eq!(args.connect.config.as_deref(), Some(Path::new("a.json")));
        }
        for line in ["zabkeeper --config a.json", "zabkeeper -config=a.json gett key"] {
            assert_eq!(parse_command(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn missing_argument_before_double_dash_is_an_error() {
        for line in [
            "lock -- nice job",
            "elect --wait 1s -- nice job -- x",
            "lock -wait 1s -- nice job",
            "register key -- env job",
            "register -- nice env job",
        ] {
            let error = parse_command(&format!("zabkeeper {line}")).unwrap_err();
            assert!(error.to_string().contains("before '--'"), "{line}: {error}");
            assert_eq!(error.exit_code(), 2);
        }
        for line in [
            "lock key -- job -- x",
            "lock key job -- x y",
            "lock -- -key job",
            "register key value -- job",
            "register key -- -1 job",
        ] {
            assert!(parse_command(&format!("zabkeeper {line}")).is_ok(), "{line}");
        }
    }

    #[test]
    fn long_options_accept_a_single_dash() {
        for line in ["zabkeeper server -config=a.json", "zabkeeper server -config a.json"] {
            let command = parse_command(line).unwrap();
            assert_matches!(
                command,
                Command::Server(a) if a.config.as_deref() == Some(Path::new("a.json"))
            );
        }
        let Ok(Command::List(args)) = parse_command("zabkeeper ls a -recursive -output json")
        else {
            panic!()
        };
        assert!(args.recursive && args.connect.output == OutputFormat::Json);
    }

    #[test]
    fn child_program_arguments_are_not_normalized() {
        let line = "zabkeeper lock key java -jar app.jar -config prod.yml";
        let Ok(Command::Lock(args)) = parse_command(line) else { panic!() };
        assert_eq!(args.program.command, ["java", "-jar", "app.jar", "-config", "prod.yml"]);
        let Ok(Command::Lock(args)) = parse_command("zabkeeper lock key -wait 1s true -config")
        else {
            panic!()
        };
        assert!(args.wait.is_some());
    }

    #[test]
    fn option_normalization_leaves_values_unchanged() {
        for line in [
            "zabkeeper cas args new --value -config=/etc/a.json",
            "zabkeeper cas args new -value -config=/etc/a.json -timeout 1s",
        ] {
            let Ok(Command::Cas(args)) = parse_command(line) else { panic!("{line}") };
            assert_eq!(args.expected.value.as_deref(), Some(OsStr::new("-config=/etc/a.json")));
        }
        for line in [
            "zabkeeper lock key -wait 1s java -config prod.yml",
            "zabkeeper elect -o json -wait 1s key java -config prod.yml",
        ] {
            let Ok(Command::Lock(args) | Command::Elect(args)) = parse_command(line) else {
                panic!("{line}")
            };
            assert!(args.wait.is_some());
            assert_eq!(args.program.command, ["java", "-config", "prod.yml"]);
        }
        let line = "zabkeeper register key value -session 5s java -config prod.yml";
        let Ok(Command::Register(args)) = parse_command(line) else { panic!() };
        assert_eq!(args.program.command, ["java", "-config", "prod.yml"]);
    }

    #[test]
    fn a_value_that_looks_like_an_option_needs_two_dashes() {
        for value in [
            "--fiel=c.toml",
            "--recursive",
            "-o=json2",
            "--vaule",
            "-x",
            "-config",
            "-100x",
            "-http",
        ] {
            let error = parse_command(&format!("zabkeeper set key {value}")).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{value}");
            let Ok(Command::Set(args)) = parse_command(&format!("zabkeeper set -- key {value}"))
            else {
                panic!("{value}")
            };
            assert_eq!(args.write.value.as_deref(), Some(OsStr::new(value)));
        }
        for value in ["-100", "-1.5", "-1e9", "-", "a-b", "a=--b"] {
            let Ok(Command::Set(args)) = parse_command(&format!("zabkeeper set key {value}"))
            else {
                panic!("{value}")
            };
            assert_eq!(args.write.value.as_deref(), Some(OsStr::new(value)));
        }
    }

    #[test]
    fn common_command_aliases_are_accepted() {
        assert_matches!(parse_command("zabkeeper put a 1"), Ok(Command::Set(_)));
        assert_matches!(parse_command("zabkeeper create a 1"), Ok(Command::Add(_)));
        assert_matches!(parse_command("zabkeeper ls"), Ok(Command::List(_)));
        for name in ["del", "rm"] {
            assert_matches!(parse_command(&format!("zabkeeper {name} a")), Ok(Command::Delete(_)));
        }
    }
}
