//! Parser for transactions: one step per line, or JSON with the same words.

use super::escape::excerpt;
use super::words::split_words;
use super::{duration, parse_key};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;
use zabkeeper_core::types::{Payload, Revision};
use zabkeeper_runtime_mio::text::{confusable_hint, json_confusable_hint};
use zabkeeper_tree::api::{Check, CreateMode, ExpectedState, ParentPolicy, Path, Step, Txn};

/// The keyword that marks the word before it as a value in base64.
const BASE64_KEYWORD: &str = "base64";
/// No valid step has this many words. Decoding further ones would only take memory.
const MAX_JSON_WORDS: usize = 32;
const CONDITION_USAGE: &str =
    "expected a key and one of: absent, present, version N, revision N, value TEXT, children N";
const STEP_USAGE: &str = "expected get KEY, add KEY VALUE, set KEY VALUE, delete KEY, next KEY PREFIX \
                     VALUE or check KEY CONDITION; put a value with spaces in quotes";
const JSON_WORD_USAGE: &str = "expected a string, a number, or {\"value_base64\": TEXT}";

/// True if [`parse`] treats the text as JSON.
pub fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

/// Parses a transaction. Skips empty lines and those that begin with `#`.
pub fn parse(text: &str) -> Result<Txn, String> {
    let txn = if is_json(text) { parse_json(text)? } else { parse_lines(text)? };
    if txn.then.is_empty() && txn.otherwise.is_empty() {
        let hint = confusable_hint(text);
        Err(format!("there is no step{hint}; see `zabkeeper txn --help`"))
    } else {
        Ok(txn)
    }
}

fn parse_lines(text: &str) -> Result<Txn, String> {
    let mut txn = Txn::default();
    for (number, line) in (1..).zip(text.lines()) {
        // `lines` does not remove the carriage return of a last line that has no newline.
        let line = line.trim_suffix('\r');
        // Each of several concatenated files may begin with a byte order mark.
        let line = line.trim_start_matches('\u{feff}');
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        add_line(&mut txn, line).map_err(|reason| {
            let quoted = excerpt(line);
            let hint = confusable_hint(line);
            format!("line {number}, '{quoted}': {reason}{hint}")
        })?;
    }
    Ok(txn)
}

fn add_line(txn: &mut Txn, line: &str) -> Result<(), String> {
    let words = split_words(line)?;
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["if", rest @ ..] => txn.checks.push(parse_check(rest)?),
        ["then", rest @ ..] => txn.then.push(parse_step(rest)?),
        ["else", rest @ ..] => txn.otherwise.push(parse_step(rest)?),
        _ => return Err("a line must begin with if, then or else".to_owned()),
    }
    Ok(())
}

/// The steps as a JSON object. `RawValue` keeps numbers exactly as they were typed.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonTxn<'a> {
    #[serde(default, rename = "if", borrow)]
    checks: Vec<Vec<&'a RawValue>>,
    #[serde(default, borrow)]
    then: Vec<Vec<&'a RawValue>>,
    #[serde(default, rename = "else", borrow)]
    otherwise: Vec<Vec<&'a RawValue>>,
}

/// A binary value, in the format of `list --output json`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BinaryValue {
    value_base64: String,
}

fn parse_json(text: &str) -> Result<Txn, String> {
    let steps: JsonTxn<'_> = serde_json::from_str(text).map_err(|error| {
        let hint = json_confusable_hint(text, error.line(), error.column());
        format!("the steps as JSON: {error}{hint}")
    })?;
    Ok(Txn {
        checks: parse_list("if", &steps.checks, parse_check)?,
        then: parse_list("then", &steps.then, parse_step)?,
        otherwise: parse_list("else", &steps.otherwise, parse_step)?,
    })
}

fn parse_list<T>(
    list_name: &str,
    steps: &[Vec<&RawValue>],
    parse_words: fn(&[&str]) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let parse_item = |raw: &Vec<&RawValue>| {
        let mut words = Vec::new();
        raw.iter().take(MAX_JSON_WORDS).try_for_each(|raw| add_words(&mut words, raw))?;
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        parse_words(&words).map_err(|reason| {
            let text = words.join(" ");
            format!("'{}': {reason}{}", excerpt(&text), confusable_hint(&text))
        })
    };
    let to_error =
        |number: usize, reason: String| format!("\"{list_name}\", number {number}: {reason}");
    let numbered = (1..).zip(steps);
    numbered
        .map(|(number, raw)| parse_item(raw).map_err(|reason| to_error(number, reason)))
        .collect()
}

/// Appends the words that represent a JSON value in the line format.
fn add_words(words: &mut Vec<String>, raw: &RawValue) -> Result<(), String> {
    let raw = raw.get();
    let to_error = |_| JSON_WORD_USAGE.to_owned();
    match raw.as_bytes().first() {
        Some(b'"') => words.push(serde_json::from_str(raw).map_err(to_error)?),
        Some(b'-' | b'0'..=b'9') => words.push(raw.to_owned()),
        Some(b'{') => {
            let binary: BinaryValue = serde_json::from_str(raw).map_err(to_error)?;
            words.extend([binary.value_base64, BASE64_KEYWORD.to_owned()]);
        }
        _ => return Err(JSON_WORD_USAGE.to_owned()),
    }
    Ok(())
}

fn parse_path(key: &str) -> Result<Path, String> {
    parse_key(key).map_err(|reason| format!("the key: {reason}"))
}

fn parse_check(words: &[&str]) -> Result<Check, String> {
    let parse_number =
        |text: &str| text.parse().map_err(|_| format!("'{}' is not a whole number", excerpt(text)));
    let (key, expected) = match words {
        [key, "absent"] => (key, ExpectedState::Absent),
        [key, "present"] => (key, ExpectedState::Present),
        [key, "version", version] => (key, ExpectedState::Version(parse_number(version)?)),
        [key, "revision", revision] => {
            (key, ExpectedState::Revision(Revision::new(parse_number(revision)?)))
        }
        [key, "value", rest @ ..] => {
            (key, ExpectedState::Value(parse_sole_value(rest, CONDITION_USAGE)?))
        }
        [key, "children", children] => (key, ExpectedState::Children(parse_number(children)?)),
        _ => return Err(CONDITION_USAGE.to_owned()),
    };
    Ok(Check { path: parse_path(key)?, expected })
}

fn parse_step(words: &[&str]) -> Result<Step, String> {
    let parents = ParentPolicy::Make;
    Ok(match words {
        ["get", ""] => Step::Get(Path::root()),
        ["get", key] => Step::Get(parse_path(key)?),
        ["add", key, rest @ ..] => {
            let (value, rest) = take_value(rest, STEP_USAGE)?;
            Step::Add { path: parse_path(key)?, value, parents, mode: parse_create_mode(rest)? }
        }
        ["next", key, prefix, rest @ ..] => {
            let parent = parse_path(key)?;
            let (value, rest) = take_value(rest, STEP_USAGE)?;
            parent.child(&format!("{prefix}0")).map_err(|error| format!("the prefix: {error}"))?;
            let prefix = (*prefix).to_owned();
            Step::AddSequential { parent, prefix, value, parents, mode: parse_create_mode(rest)? }
        }
        ["set", key, rest @ ..] => Step::Set {
            path: parse_path(key)?,
            value: parse_sole_value(rest, STEP_USAGE)?,
            parents,
        },
        ["delete", key] => Step::Delete { path: parse_path(key)?, recursive: false },
        ["check", rest @ ..] => Step::Check(parse_check(rest)?),
        _ => return Err(STEP_USAGE.to_owned()),
    })
}

/// Takes a value from the start of `words`. If there is none, returns `usage` as the error.
fn take_value<'a, 'b>(
    words: &'a [&'b str],
    usage: &str,
) -> Result<(Payload, &'a [&'b str]), String> {
    match words {
        [encoded, BASE64_KEYWORD, rest @ ..] => {
            let compact: String = encoded.split_ascii_whitespace().collect();
            let bytes = STANDARD.decode(compact);
            let bytes =
                bytes.map_err(|error| format!("'{}' is not base64: {error}", excerpt(encoded)))?;
            Ok((bytes.into(), rest))
        }
        [text, rest @ ..] => Ok((text.as_bytes().into(), rest)),
        [] => Err(usage.to_owned()),
    }
}

fn parse_sole_value(words: &[&str], usage: &str) -> Result<Payload, String> {
    match take_value(words, usage)? {
        (value, []) => Ok(value),
        _ => Err(usage.to_owned()),
    }
}

/// Parses the words that specify when a new key is deleted automatically.
fn parse_create_mode(words: &[&str]) -> Result<CreateMode, String> {
    match words {
        [] => Ok(CreateMode::Persistent),
        ["container"] => Ok(CreateMode::Container),
        ["ttl", time] => Ok(CreateMode::TtlMillis(duration::parse_ttl_millis(time)?)),
        _ => Err(STEP_USAGE.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn concatenated_files_from_windows_give_the_same_steps() {
        let clean = parse_lines("then set a 1\nthen set b 2\n").unwrap();
        assert_eq!(parse_lines("then set a 1\r\n\u{feff}then set b 2\r\n"), Ok(clean));
    }

    #[test]
    fn line_format_parses_one_step_per_line() {
        let text = "# a comment\n\nif a version 3\n  then set a 'two words'\nelse get a\n";
        let txn = parse(text).unwrap();
        let path = parse_path("a").unwrap();
        let value = b"two words".as_slice().into();
        let set = Step::Set { path: path.clone(), value, parents: ParentPolicy::Make };
        assert_eq!(txn, Txn::compare_or_get(path, ExpectedState::Version(3), set));
        assert_eq!(parse(&text.trim_end().replace('\n', "\r\n")).unwrap(), txn);
        assert_eq!(parse(&(text.trim_end().to_owned() + "\r")).unwrap(), txn);
    }

    #[test]
    fn json_and_line_formats_parse_to_the_same_steps() {
        let lines = parse("if a version 3\nthen set a 'two words'\nelse get a").unwrap();
        let json = r#"{"if": [["a", "version", 3]], "then": [["set", "a", "two words"]], "else": [["get", "a"]]}"#;
        assert_eq!(parse(json).unwrap(), lines);
    }

    fn first_step(text: &str) -> Step {
        parse(text).unwrap().then.remove(0)
    }

    #[test]
    fn json_numbers_keep_their_source_text() {
        for number in ["-5", "1.5", "0.10", "1e9", "-0", "123456789012345678901234567890"] {
            let step = first_step(&format!("{{\"then\": [[\"set\", \"a\", {number}]]}}"));
            assert_eq!(step.value().unwrap().as_slice(), number.as_bytes());
        }
    }

    #[test]
    fn a_value_of_any_bytes_is_written_in_base64() {
        let bytes: &[u8] = &[0xff, 0, b'\n'];
        for text in [
            "then set a /wAK base64",
            "then add a /wAK base64 ttl 1d",
            "then next a b- '/w AK' base64 container",
            r#"{"then": [["set", "a", {"value_base64": "/wAK"}]]}"#,
            r#"{"then": [["add", "a", {"value_base64": "/wAK"}, "container"]]}"#,
            r#"{"then": [["set", "a", "/wAK", "base64"]]}"#,
        ] {
            assert_eq!(first_step(text).value().unwrap().as_slice(), bytes, "{text}");
        }
        let checks = parse("if a value /wAK base64\nthen get a").unwrap().checks;
        assert_eq!(checks[0].expected, ExpectedState::Value(bytes.into()));
        assert_eq!(first_step("then set a base64").value().unwrap().as_slice(), b"base64");
    }

    #[test]
    fn a_new_key_can_have_any_time_to_live() {
        for (time, millis) in [("90", 90_000), ("7d", 604_800_000), ("500ms", 500), ("0", 0)] {
            let step = first_step(&format!("then add a b ttl {time}"));
            assert_matches!(
                step,
                Step::Add { mode: CreateMode::TtlMillis(actual), .. } if actual == millis
            );
        }
    }

    #[test]
    fn an_error_quotes_only_a_part_of_a_long_line() {
        let word = "?".repeat(100_000);
        for line in ["WORD", "if a version WORD", "then set a WORD base64", r#"{"if": [["WORD"]]}"#]
        {
            let failure = parse(&line.replace("WORD", &word)).unwrap_err();
            assert!(failure.len() < 600, "{line}: {} bytes", failure.len());
        }
    }

    #[test]
    fn parse_errors_name_the_line_and_the_reason() {
        for (text, expected) in [
            (
                "{\"then\": [[\"get\", \"a\"], [\"put\", \"a\"]]}",
                "number 2: 'put a': expected get KEY",
            ),
            ("{\"then\": [[\"set\", \"a\", true]]}", "number 1: expected a string"),
            ("{\"then\": [[\"set\", \"a\", {\"value\": 1}]]}", "expected a string"),
            ("{\"than\": []}", "unknown field `than`"),
            ("{\"then\":\u{a0}[]}", "column 9; it contains \\u{a0}, a no-break space"),
            ("{“then”: []}", "it contains \\u{201c}, a typographic quotation mark"),
            ("then get a\nset a b", "line 2, 'set a b': a line must begin with if"),
            ("if a version x", "line 1, 'if a version x': 'x' is not a whole number"),
            ("then put a b", "expected get KEY"),
            ("then set a b c", "put a value with spaces in quotes"),
            ("then get 'a", "a quote is not closed"),
            ("then\u{a0}get a", "it contains \\u{a0}, a no-break space"),
            ("then set a ? base64", "'?' is not base64"),
            ("then set '' b", "the key: it is empty"),
            ("then add a b ttl soon", "write it like 500ms"),
            ("# nothing", "there is no step"),
            ("# old\rthen get a\r", "there is no step; it contains \\u{d}, a carriage return"),
        ] {
            let failure = parse(text).unwrap_err();
            assert!(failure.contains(expected), "{failure}\nlacks: {expected}");
        }
    }
}
