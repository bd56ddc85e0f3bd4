//! Checks the types of `kv` without a node: their methods, their traits, and invalid options.

use futures_core::Stream;
use std::collections::BTreeSet;
use std::fs;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::time::Duration;
use zabkeeper_client::kv::{self, Entry, Error, Event, Options};

/// The documented public functions of a type, from all files in a folder of the client. Each has
/// the names of its parameters, such as `get(self, key)`.
fn public_functions(folder: &str, type_name: &str) -> BTreeSet<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../client/src").join(folder);
    let mut functions = BTreeSet::new();
    for file in fs::read_dir(folder).unwrap() {
        let source = fs::read_to_string(file.unwrap().path()).unwrap();
        for block in source.split("\nimpl").skip(1) {
            let (header, rest) = block.split_once('{').unwrap();
            if words(header).filter(|word| word.len() > 1).eq([type_name]) {
                let body = rest.split("\n}").next().unwrap();
                let items = body.split("\n    pub ").skip(1);
                let is_function = |item: &&str| item.lines().next().unwrap().contains("fn ");
                functions.extend(items.filter(is_function).map(signature));
            }
        }
    }
    assert!(!functions.is_empty(), "{type_name} was not found");
    functions
}

fn words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

fn signature(function: &str) -> String {
    let header = function.split_once("fn ").unwrap().1.split('{').next().unwrap();
    let (name, parameters) = header.split_once('(').unwrap();
    let receiver = words(parameters).find(|word| *word == "self");
    let before_colons = parameters.split_inclusive(':').filter(|part| part.ends_with(':'));
    let names = receiver.into_iter().chain(before_colons.filter_map(|it| words(it).next_back()));
    format!("{}({})", words(name).next().unwrap(), names.collect::<Vec<_>>().join(", "))
}

#[test]
fn the_blocking_and_the_async_types_have_the_same_methods() {
    for name in ["Client", "Transaction"] {
        assert_eq!(public_functions("kv", name), public_functions("kv", &format!("Async{name}")));
    }

    let mut watch = public_functions("kv", "Watch");
    // The blocking type has this method through `Iterator`.
    watch.insert("next(self)".to_owned());
    assert_eq!(watch, public_functions("kv", "AsyncWatch"));

    let mut lock = public_functions("lock", "Lock");
    // The constructors of `Lock` belong to the complete interface.
    lock.retain(|function| function.contains("(self"));
    assert_eq!(lock, public_functions("lock", "AsyncLock"));
}

/// Programs can depend on these traits, so none may be lost.
const _: () = {
    const fn is_send<T: Send + Unpin>() {}
    const fn is_sync<T: Send + Sync + Unpin>() {}
    const fn is_unwind_safe<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
    const fn is_stream<T: Stream<Item = Result<Item, Error>> + Send + Sync + Unpin, Item>() {}

    is_send::<kv::Lock>();
    is_send::<kv::Watch>();
    is_sync::<Options>();
    is_sync::<kv::Client>();
    is_sync::<kv::AsyncClient>();
    is_sync::<kv::AsyncLock>();
    is_unwind_safe::<kv::Entries>();
    is_unwind_safe::<kv::Transaction<'_>>();
    is_unwind_safe::<zabkeeper_client::AsyncClient>();
    is_unwind_safe::<zabkeeper_client::AsyncWatchStream>();
    is_stream::<kv::AsyncEntries, Entry>();
    is_stream::<kv::AsyncWatch, Event>();
};

#[test]
fn a_session_timeout_is_between_a_second_and_a_day() {
    let with_timeout = |timeout| Options::new("127.0.0.1:1").unwrap().session_timeout(timeout);
    let day = Duration::from_hours(24);
    for timeout in [Duration::from_secs(1), day] {
        assert!(with_timeout(timeout).is_ok(), "{timeout:?}");
    }
    let millisecond = Duration::from_millis(1);
    for timeout in [Duration::ZERO, millisecond * 999, day + millisecond, Duration::MAX] {
        let Err(Error::Invalid(reason)) = with_timeout(timeout) else { panic!("{timeout:?}") };
        assert!(reason.contains("between a second and a day"), "{reason}");
    }
}
