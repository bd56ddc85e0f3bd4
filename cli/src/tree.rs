//! Commands for keys: `get`, `set`, `add`, `delete` and `list`.

use super::args::{AddArgs, Connect, DeleteArgs, GetArgs, ListArgs, Output, SetArgs, WriteArgs};
use super::cas;
use super::exit::{Failure, INVALID, NOT_DONE, REFUSED, UNKNOWN, USAGE};
use super::output::{self, printable};
use super::value::{self, Source};
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;
use zabkeeper_core::store::{
    CommandError, DELETE_NODES, Expected, Found, Lasts, MAX_VALUE_BYTES, Path,
};
use zabkeeper_core::words::{Micros, ReadLevel, Revision};
use zabkeeper_runtime_mio::client::{Calls, Client, ClientError, Listing, Read, Written};

pub(super) fn get(args: &GetArgs) -> Result<(), Failure> {
    let path = path_to_read(&args.key)?;
    let mut client = args.connect.client()?;
    let read = client.get(&path, level(args.local, args.max_age))?;
    let output = args.connect.output;
    let age = match args.local && output == Output::Json {
        true => client.status()?.led,
        false => None,
    };
    print_read(read, &path, age, output, !args.no_newline)
}

/// Prints the result of a read: only the value, or a JSON object that also contains the metadata
/// and, if known, the age of the data.
pub(super) fn print_read(
    read: Read<Found>,
    path: &Path,
    age: Option<Micros>,
    output: Output,
    newline: bool,
) -> Result<(), Failure> {
    let Some(node) = read.answer else {
        return Err(not_found(path));
    };
    let mut out = io::stdout().lock();
    match output {
        Output::Json => {
            let mut fields = output::found(&node);
            fields.insert("revision".to_owned(), read.revision.get().into());
            if let Some(age) = age {
                fields.insert("age_ms".to_owned(), (age.get() / 1000).into());
            }
            writeln!(out, "{}", serde_json::Value::Object(fields))?;
        }
        Output::Text => {
            let value = node.value.as_deref().unwrap_or_default();
            match out.is_terminal() {
                true => out.write_all(output::tame_value(value).as_bytes())?,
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
    let path = path(&write.key)?;
    let value = value(write)?.ok_or_else(missing_value)?.into();
    let mut client = write.connect.client()?;
    let set = match ttl {
        None => client.set(&path, value).map_err(|error| about(&path, error)),
        Some(ttl) => {
            client.set_with_ttl(&path, value, *ttl).map_err(|error| about_renewal(&path, error))
        }
    };
    report(&write.connect, &path, &set?)
}

pub(super) fn add(args: &AddArgs) -> Result<(), Failure> {
    let AddArgs { write, numbered, ttl, container } = args;
    let path = path(&write.key)?;
    let value = match value(write)? {
        // A container needs no value, because its purpose is to have children.
        None if *container => Vec::new(),
        value => value.ok_or_else(missing_value)?,
    };
    let value = value.into();
    let lasts = match ttl {
        Some(span) => Lasts::Millis(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)),
        None if *container => Lasts::Container,
        None => Lasts::Always,
    };
    let mut client = write.connect.client()?;
    if *numbered {
        let above = path.parent().unwrap_or_default();
        let (path, written) = client
            .create_next(&above, path.name(), value, lasts)
            .map_err(|error| unsure(&path, error, "list the keys with this prefix"))?;
        if write.connect.output == Output::Text {
            writeln!(io::stdout().lock(), "{}", shown(&path))?;
        }
        return report(&write.connect, &path, &written);
    }
    let added = match lasts {
        Lasts::Always => client.add(&path, value),
        lasts => client.create(&path, value, lasts),
    };
    report(&write.connect, &path, &added.map_err(|error| about(&path, error))?)
}

pub(super) fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let path = path(&args.key)?;
    let mut client = args.connect.client()?;
    if let Some(version) = args.version {
        let compared = client.compare_and_delete(&path, Expected::Version(version));
        return cas::report(&args.connect, &path, compared, None);
    }
    if !args.recursive {
        let written = client.delete(&path, false).map_err(|error| match error {
            ClientError::Rejected(why @ CommandError::HasChildren) => {
                let what = format!("{}: {why}; delete it with --recursive", shown(&path));
                Failure::new(REFUSED, format_args!("{what}"))
            }
            error => about(&path, error),
        })?;
        return report(&args.connect, &path, &written);
    }
    let deleted = client.delete_all(&path).map_err(|error| {
        unsure(&path, error, "some of the keys below it may be deleted: list them")
    })?;
    if deleted.parts > 1 {
        output::say(format_args!(
            "zabkeeper: {}: more than {DELETE_NODES} keys, deleted in {} parts, one after the other",
            output::tame(&path.to_string()),
            deleted.parts
        ));
    }
    report(&args.connect, &path, &deleted.written)
}

pub(super) fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut listing = Listing::below(directory(&args.key)?);
    listing.recursive = args.recursive;
    listing.values = args.values;
    let mut client = args.connect.client()?;
    let (output, level) = (args.connect.output, level(args.local, args.max_age));
    if args.count {
        return count(&mut client, listing, level, output);
    }
    print_listing(&mut client, listing, args.limit, level, output)
}

/// Parses the key of a listing. A `/` at its end is ignored, because some users type it to mean
/// "everything below".
pub(super) fn directory(key: &str) -> Result<Path, Failure> {
    path_to_read(match key.strip_suffix('/') {
        Some(name) if !name.is_empty() && !name.ends_with('/') => name,
        _ => key,
    })
}

/// Prints the number of keys in a listing.
fn count(
    client: &mut Client,
    listing: Listing,
    level: ReadLevel,
    output: Output,
) -> Result<(), Failure> {
    let mut count = 0_u64;
    let path = listing.path.clone();
    if listing.recursive {
        let parts = each(client, listing, level, |_| {
            count += 1;
            Ok(())
        })?;
        parts.tell();
    } else {
        let found = client.get(&path, level)?.answer;
        count = found.ok_or_else(|| not_found(&path))?.stat.children;
    }
    let mut out = io::stdout().lock();
    match output {
        Output::Text => writeln!(out, "{count}")?,
        Output::Json => writeln!(out, "{}", serde_json::json!({"count": count}))?,
    }
    Ok(())
}

/// Prints each page of a listing when it arrives.
pub(super) fn print_listing(
    client: &mut Client,
    mut listing: Listing,
    limit: Option<u64>,
    level: ReadLevel,
    output: Output,
) -> Result<(), Failure> {
    listing.limit = limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
    let mut out = BufWriter::new(io::stdout().lock());
    let parts = each(client, listing, level, |node| print_listed(&mut out, node, output))?;
    out.flush()?;
    parts.tell();
    Ok(())
}

/// The revisions at which the first and the last page of a listing were read.
pub(super) struct Parts(Revision, Revision);

impl Parts {
    /// Warns if the pages of a large listing were read at different revisions.
    pub(super) fn tell(&self) {
        let Self(first, last) = self;
        if first < last {
            output::say(format_args!(
                "zabkeeper: the keys were read in pages, from revision {first} to {last}; changes \
                 between these revisions may be missing"
            ));
        }
    }
}

/// Calls `take` for each key of a listing.
pub(super) fn each(
    client: &mut Client,
    listing: Listing,
    level: ReadLevel,
    mut take: impl FnMut(&Found) -> io::Result<()>,
) -> Result<Parts, Failure> {
    let path = listing.path.clone();
    let mut walk = client.walk(listing, level);
    for found in &mut walk {
        take(&found?)?;
    }
    match walk.revisions() {
        Some((first, last)) if !walk.is_missing() => Ok(Parts(first, last)),
        _ => Err(not_found(&path)),
    }
}

fn print_listed(out: &mut impl Write, node: &Found, output: Output) -> io::Result<()> {
    match output {
        Output::Json => {
            let fields = output::found(node);
            writeln!(out, "{}", serde_json::Value::Object(fields))
        }
        Output::Text => {
            let key = shown(&node.path);
            match &node.value {
                None => writeln!(out, "{key}"),
                Some(value) => writeln!(out, "{key}\t{}", printable(value)),
            }
        }
    }
}

/// Parses the key of a command that only reads. An empty key means the root, as in `list "$PREFIX"`.
pub(super) fn path_to_read(key: &str) -> Result<Path, Failure> {
    if key.is_empty() { Ok(Path::root()) } else { path(key) }
}

/// Parses a key. The error contains the invalid key.
pub(super) fn path(key: &str) -> Result<Path, Failure> {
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
pub(super) fn shown(path: &Path) -> String {
    printable(path.to_string().as_bytes())
}

/// Converts the options `--local` and `--max-age` to the consistency level of a read.
fn level(local: bool, max_age: Option<Duration>) -> ReadLevel {
    let seen = Revision::ZERO;
    match max_age {
        Some(age) => {
            let within = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
            ReadLevel::Recent { within: Micros::new(within), seen }
        }
        None if local => ReadLevel::Local(seen),
        None => ReadLevel::Linearizable,
    }
}

/// Reads the value from the command line, a file or stdin. Returns `None` if no value was given.
fn value(args: &WriteArgs) -> Result<Option<Vec<u8>>, Failure> {
    let source = match (&args.file, args.value.as_deref()) {
        (Some(file), _) => Source::File(file.clone()),
        (None, Some(dash)) if dash == "-" => Source::Stdin,
        (None, value) => return Ok(value.map(|value| value.as_bytes().to_vec())),
    };
    value::read(source, args.connect.timeout, MAX_VALUE_BYTES).map(Some)
}

fn missing_value() -> Failure {
    Failure::usage("the value is missing: write it after the key, or use - for stdin, or --file")
}

pub(super) fn report(connect: &Connect, path: &Path, written: &Written) -> Result<(), Failure> {
    Ok(output::written(connect.output, path, written.revision, &written.stat)?)
}

/// The message and the exit code for a failed command. If the command was rejected, the message
/// contains the key.
pub(super) fn about(path: &Path, error: ClientError) -> Failure {
    match error {
        ClientError::Rejected(_) => named(path, error),
        _ => error.into(),
    }
}

/// Like [`about`], but for commands whose outcome cannot be determined by reading the key. `check`
/// tells the user how to find out whether the command was executed.
fn unsure(path: &Path, error: ClientError, check: &str) -> Failure {
    match error {
        ClientError::Unknown => {
            let what = "the request was sent, but not answered, so it may have been executed";
            let what = format_args!("{}: {what}; {check} before you try again", shown(path));
            Failure::new(UNKNOWN, what)
        }
        error => about(path, error),
    }
}

/// Like [`about`], but the message always contains the key.
pub(super) fn named(path: &Path, error: ClientError) -> Failure {
    let Failure { code, text } = Failure::from(error);
    Failure::new(code, format_args!("{}: {text}", shown(path)))
}

/// The exit code of a command that has written `done` keys and then failed with `code`. If `done`
/// is not zero, the exit code must not claim that nothing was done.
pub(super) fn code_after(done: usize, code: u8) -> u8 {
    match code {
        USAGE | NOT_DONE | INVALID if done > 0 => UNKNOWN,
        _ => code,
    }
}

/// Like [`about`], but also explains errors that only occur when a time to live is set.
pub(super) fn about_renewal(path: &Path, error: ClientError) -> Failure {
    match error {
        ClientError::Rejected(CommandError::HasChildren) => {
            let what = "the key has children, and another time to live or none; delete it with \
                        --recursive, or leave out --ttl";
            Failure::new(REFUSED, format_args!("{}: {what}", shown(path)))
        }
        ClientError::Rejected(CommandError::Root) => {
            Failure::new(REFUSED, "/: the root has no time to live; leave out --ttl")
        }
        error => about(path, error),
    }
}

fn not_found(path: &Path) -> Failure {
    Failure::new(REFUSED, format_args!("{}: the key does not exist", shown(path)))
}
