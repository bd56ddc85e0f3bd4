//! Commands for keys: `get`, `set`, `add`, `delete` and `list`.

use super::command_line::{AddArgs, ConnectOptions, DeleteArgs, GetArgs, ListArgs, OutputFormat, SetArgs, WriteArgs};
use super::commands::kv::cas;
use super::exit::{Failure, INCOMPATIBLE, NOT_EXECUTED, OUTCOME_UNKNOWN, REFUSED, USAGE_ERROR};
use super::output::{self, printable};
use super::value::{self, InputSource};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;
use zabkeeper_core::api::{CreateMode, ExpectedState, KeyValue, Path, RejectReason};
use zabkeeper_core::store::{MAX_KEYS_PER_DELETE, MAX_VALUE_BYTES};
use zabkeeper_core::types::{Micros, ReadLevel, Revision};
use zabkeeper_runtime_mio::client::{Client, ClientError, Listing, Operations, Read, Written};

pub(super) fn get(args: &GetArgs) -> Result<(), Failure> {
    let path = parse_path_or_root(&args.key)?;
    let mut client = args.connect.client()?;
    let read = client.get(&path, read_level(args.local, args.max_age))?;
    let output = args.connect.output;
    let age = match args.local && output == OutputFormat::Json {
        true => client.status()?.led,
        false => None,
    };
    print_read(read, &path, age, output, !args.no_newline)
}

/// Prints the result of a read: only the value, or a JSON object that also contains the metadata
/// and, if known, the age of the data.
pub(super) fn print_read(
    read: Read<KeyValue>,
    path: &Path,
    age: Option<Micros>,
    output: OutputFormat,
    newline: bool,
) -> Result<(), Failure> {
    let Some(node) = read.answer else {
        return Err(not_found(path));
    };
    let mut out = io::stdout().lock();
    match output {
        OutputFormat::Json => {
            let mut fields = output::key_json(&node);
            fields.insert("revision".to_owned(), read.revision.get().into());
            if let Some(age) = age {
                fields.insert("age_ms".to_owned(), (age.get() / 1000).into());
            }
            writeln!(out, "{}", serde_json::Value::Object(fields))?;
        }
        OutputFormat::Text => {
            let value = node.value.as_deref().unwrap_or_default();
            match out.is_terminal() {
                true => out.write_all(output::escape_for_terminal(value).as_bytes())?,
                false => out.write_all(value)?,
            }
            if newline {
                out.write_all(b"\n")?;
            }
        }
    }
    Ok(out.flush()?)
}

pub(super) fn set(args: &SetArgs) -> Result<(), Failure> {
    let SetArgs { write, ttl } = args;
    let path = parse_path(&write.key)?;
    let value = read_value(write)?.ok_or_else(missing_value)?.into();
    let mut client = write.connect.client()?;
    let result = match ttl {
        None => client.set(&path, value).map_err(|error| key_failure(&path, error)),
        Some(ttl) => {
            client.set_with_ttl(&path, value, *ttl).map_err(|error| ttl_failure(&path, error))
        }
    };
    report_write(&write.connect, &path, &result?)
}

pub(super) fn add(args: &AddArgs) -> Result<(), Failure> {
    let AddArgs { write, numbered, ttl, container } = args;
    let path = parse_path(&write.key)?;
    let value = match read_value(write)? {
        // A container needs no value, because its purpose is to have children.
        None if *container => Vec::new(),
        value => value.ok_or_else(missing_value)?,
    };
    let value = value.into();
    let mode = match ttl {
        Some(ttl) => CreateMode::TtlMillis(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
        None if *container => CreateMode::Container,
        None => CreateMode::Persistent,
    };
    let mut client = write.connect.client()?;
    if *numbered {
        let parent = path.parent().unwrap_or_default();
        let (path, written) =
            client.create_sequential(&parent, path.name(), value, mode).map_err(|error| {
                unknown_outcome_failure(&path, error, "list the keys with this prefix")
            })?;
        if write.connect.output == OutputFormat::Text {
            writeln!(io::stdout().lock(), "{}", printable_path(&path))?;
        }
        return report_write(&write.connect, &path, &written);
    }
    let added = match mode {
        CreateMode::Persistent => client.add(&path, value),
        mode => client.create_with_mode(&path, value, mode),
    };
    report_write(&write.connect, &path, &added.map_err(|error| key_failure(&path, error))?)
}

pub(super) fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let path = parse_path(&args.key)?;
    let mut client = args.connect.client()?;
    if let Some(version) = args.version {
        let result = client.compare_and_delete(&path, ExpectedState::Version(version));
        return cas::report_result(&args.connect, &path, result, None);
    }
    if !args.recursive {
        let written = client.delete(&path, false).map_err(|error| match error {
            ClientError::Rejected(why @ RejectReason::HasChildren) => {
                let message =
                    format!("{}: {why}; delete it with --recursive", printable_path(&path));
                Failure::new(REFUSED, format_args!("{message}"))
            }
            error => key_failure(&path, error),
        })?;
        return report_write(&args.connect, &path, &written);
    }
    let deleted = client.delete_all(&path).map_err(|error| {
        unknown_outcome_failure(&path, error, "some of the keys below it may be deleted: list them")
    })?;
    if deleted.parts > 1 {
        output::print_stderr(format_args!(
            "zabkeeper: {}: more than {MAX_KEYS_PER_DELETE} keys, deleted in {} parts, one after the other",
            output::escape_controls(&path.to_string()),
            deleted.parts
        ));
    }
    report_write(&args.connect, &path, &deleted.written)
}

pub(super) fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut listing = Listing::below(parse_list_path(&args.key)?);
    listing.recursive = args.recursive;
    listing.values = args.values;
    let mut client = args.connect.client()?;
    let (output, level) = (args.connect.output, read_level(args.local, args.max_age));
    if args.count {
        return print_count(&mut client, listing, level, output);
    }
    print_listing(&mut client, listing, args.limit, level, output)
}

/// Parses the key of a listing. A `/` at its end is ignored, because some users type it to mean
/// "everything below".
pub(super) fn parse_list_path(key: &str) -> Result<Path, Failure> {
    parse_path_or_root(match key.strip_suffix('/') {
        Some(name) if !name.is_empty() && !name.ends_with('/') => name,
        _ => key,
    })
}

/// Prints the number of keys in a listing.
fn print_count(
    client: &mut Client,
    listing: Listing,
    level: ReadLevel,
    output: OutputFormat,
) -> Result<(), Failure> {
    let mut count = 0_u64;
    let path = listing.path.clone();
    if listing.recursive {
        let revisions = for_each_key(client, listing, level, |_| {
            count += 1;
            Ok(())
        })?;
        revisions.warn_if_inconsistent();
    } else {
        let entry = client.get(&path, level)?.answer;
        count = entry.ok_or_else(|| not_found(&path))?.stat.children;
    }
    let mut out = io::stdout().lock();
    match output {
        OutputFormat::Text => writeln!(out, "{count}")?,
        OutputFormat::Json => writeln!(out, "{}", serde_json::json!({"count": count}))?,
    }
    Ok(())
}

/// Prints each page of a listing when it arrives.
pub(super) fn print_listing(
    client: &mut Client,
    mut listing: Listing,
    limit: Option<u64>,
    level: ReadLevel,
    output: OutputFormat,
) -> Result<(), Failure> {
    listing.limit = limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
    let mut out = BufWriter::new(io::stdout().lock());
    let revisions =
        for_each_key(client, listing, level, |node| print_list_entry(&mut out, node, output))?;
    out.flush()?;
    revisions.warn_if_inconsistent();
    Ok(())
}

/// The revisions at which the first and the last page of a listing were read.
pub(super) struct RevisionRange(Revision, Revision);

impl RevisionRange {
    /// Warns if the pages of a large listing were read at different revisions.
    pub(super) fn warn_if_inconsistent(&self) {
        let Self(first, last) = self;
        if first < last {
            output::print_stderr(format_args!(
                "zabkeeper: the keys were read in pages, from revision {first} to {last}; changes \
                 between these revisions may be missing"
            ));
        }
    }
}

/// Calls `visit` for each key of a listing.
pub(super) fn for_each_key(
    client: &mut Client,
    listing: Listing,
    level: ReadLevel,
    mut visit: impl FnMut(&KeyValue) -> io::Result<()>,
) -> Result<RevisionRange, Failure> {
    let path = listing.path.clone();
    let mut iter = client.list_iter(listing, level);
    for entry in &mut iter {
        visit(&entry?)?;
    }
    match iter.revisions() {
        Some((first, last)) if !iter.is_missing() => Ok(RevisionRange(first, last)),
        _ => Err(not_found(&path)),
    }
}

fn print_list_entry(out: &mut impl Write, node: &KeyValue, output: OutputFormat) -> io::Result<()> {
    match output {
        OutputFormat::Json => {
            let fields = output::key_json(node);
            writeln!(out, "{}", serde_json::Value::Object(fields))
        }
        OutputFormat::Text => {
            let key = printable_path(&node.path);
            match &node.value {
                None => writeln!(out, "{key}"),
                Some(value) => writeln!(out, "{key}\t{}", printable(value)),
            }
        }
    }
}

/// Parses the key of a command that only reads. An empty key means the root, as in `list
/// "$PREFIX"`.
pub(super) fn parse_path_or_root(key: &str) -> Result<Path, Failure> {
    if key.is_empty() { Ok(Path::root()) } else { parse_path(key) }
}

/// Parses a key. The error contains the invalid key.
pub(super) fn parse_path(key: &str) -> Result<Path, Failure> {
    parse_key(key)
        .map_err(|why| Failure::usage(format_args!("the key '{}': {why}", output::excerpt(key))))
}

/// Parses a key. An empty key is an error, because it usually comes from an unset variable in a
/// script.
pub(super) fn parse_key(key: &str) -> Result<Path, String> {
    match key {
        "" => Err("it is empty, perhaps a variable that is not set; the root is /".to_owned()),
        key => Path::parse(key).map_err(|error| error.to_string()),
    }
}

/// A key in printable form.
pub(super) fn printable_path(path: &Path) -> String {
    printable(path.to_string().as_bytes())
}

/// Converts the options `--local` and `--max-age` to the consistency level of a read.
fn read_level(local: bool, max_age: Option<Duration>) -> ReadLevel {
    let min_revision = Revision::ZERO;
    match max_age {
        Some(age) => {
            let within = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
            ReadLevel::Recent { within: Micros::new(within), seen: min_revision }
        }
        None if local => ReadLevel::Local(min_revision),
        None => ReadLevel::Linearizable,
    }
}

/// Reads the value from the command line, a file or stdin. Returns `None` if no value was given.
fn read_value(args: &WriteArgs) -> Result<Option<Vec<u8>>, Failure> {
    let source = match (&args.file, args.value.as_deref()) {
        (Some(file), _) => InputSource::File(file.clone()),
        (None, Some(dash)) if dash == "-" => InputSource::Stdin,
        (None, value) => return Ok(value.map(|value| value.as_bytes().to_vec())),
    };
    value::read_input(source, args.connect.timeout, MAX_VALUE_BYTES).map(Some)
}

fn missing_value() -> Failure {
    Failure::usage("the value is missing: write it after the key, or use - for stdin, or --file")
}

pub(super) fn report_write(
    connect: &ConnectOptions,
    path: &Path,
    written: &Written,
) -> Result<(), Failure> {
    Ok(output::print_write_result(connect.output, path, written.revision, &written.stat)?)
}

/// The message and the exit code for a failed command. If the command was rejected, the message
/// contains the key.
pub(super) fn key_failure(path: &Path, error: ClientError) -> Failure {
    match error {
        ClientError::Rejected(_) => failure_with_key(path, error),
        _ => error.into(),
    }
}

/// Like [`key_failure`], but for commands whose outcome cannot be determined by reading the key.
/// `remedy` tells the user how to find out whether the command was executed.
fn unknown_outcome_failure(path: &Path, error: ClientError, remedy: &str) -> Failure {
    match error {
        ClientError::Unknown => {
            let message = "the request was sent, but not answered, so it may have been executed";
            let message =
                format_args!("{}: {message}; {remedy} before you try again", printable_path(path));
            Failure::new(OUTCOME_UNKNOWN, message)
        }
        error => key_failure(path, error),
    }
}

/// Like [`key_failure`], but the message always contains the key.
pub(super) fn failure_with_key(path: &Path, error: ClientError) -> Failure {
    let Failure { code, message: text } = Failure::from(error);
    Failure::new(code, format_args!("{}: {text}", printable_path(path)))
}

/// The exit code of a command that has written `keys_written` keys and then failed with `code`. If
/// `keys_written` is not zero, the exit code must not claim that nothing was done.
pub(super) fn partial_failure_code(keys_written: usize, code: u8) -> u8 {
    match code {
        USAGE_ERROR | NOT_EXECUTED | INCOMPATIBLE if keys_written > 0 => OUTCOME_UNKNOWN,
        _ => code,
    }
}

/// Like [`key_failure`], but also explains errors that only occur when a time to live is set.
pub(super) fn ttl_failure(path: &Path, error: ClientError) -> Failure {
    match error {
        ClientError::Rejected(RejectReason::HasChildren) => {
            let message = "the key has children, and another time to live or none; delete it with \
                        --recursive, or leave out --ttl";
            Failure::new(REFUSED, format_args!("{}: {message}", printable_path(path)))
        }
        ClientError::Rejected(RejectReason::Root) => {
            Failure::new(REFUSED, "/: the root has no time to live; leave out --ttl")
        }
        error => key_failure(path, error),
    }
}

fn not_found(path: &Path) -> Failure {
    Failure::new(REFUSED, format_args!("{}: the key does not exist", printable_path(path)))
}
