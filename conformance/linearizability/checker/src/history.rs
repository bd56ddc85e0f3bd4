//! Reads a history. `conformance/linearizability/README.md` describes the format.

use std::collections::BTreeMap;

use porcupine_rs::Operation;

use crate::model::{Exchange, Reply, Request, Znode, ZnodeModel};

/// The operations on each key. A history is linearizable if that of each key is.
pub(crate) type History = BTreeMap<u64, Vec<Operation<ZnodeModel>>>;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MalformedLine {
    pub(crate) number: usize,
}

pub(crate) fn parse(text: &str) -> Result<History, MalformedLine> {
    let mut history = History::new();
    for (number, line) in (1..).zip(text.lines()) {
        let (key, operation) = parse_line(number, line).ok_or(MalformedLine { number })?;
        history.entry(key).or_default().push(operation);
    }
    Ok(history)
}

fn parse_line(number: usize, line: &str) -> Option<(u64, Operation<ZnodeModel>)> {
    let (before_arrow, after_arrow) = line.split_once(" -> ")?;
    let words: Vec<&str> = before_arrow.split(' ').collect();
    let [key, _client, began, ended, request @ ..] = words.as_slice() else {
        return None;
    };
    let call_time: i64 = began.parse().ok()?;
    let ended: i64 = ended.parse().ok()?;
    if ended < call_time {
        return None;
    }
    // A request without a reply can take effect at any later time. If it never does, the search
    // places it after all other operations, where nobody sees its effect.
    let (reply, return_time) = match after_arrow {
        "unknown" => (None, i64::MAX),
        reply => (Some(parse_reply(reply)?), ended),
    };
    let op = Exchange { request: parse_request(request)?, reply };
    let operation =
        Operation { client_id: None, call_time, return_time, op, metadata: Some(number) };
    Some((key.parse().ok()?, operation))
}

fn parse_request(words: &[&str]) -> Option<Request> {
    Some(match words {
        ["create", value] => Request::Create { value: value.parse().ok()? },
        ["set", value] => Request::Set { value: value.parse().ok()?, if_version: None },
        ["set", value, "if", version] => {
            Request::Set { value: value.parse().ok()?, if_version: Some(version.parse().ok()?) }
        }
        ["get"] => Request::Get,
        _ => return None,
    })
}

fn parse_reply(text: &str) -> Option<Reply> {
    let words: Vec<&str> = text.split(' ').collect();
    Some(match words.as_slice() {
        ["version", version] => Reply::Written { version: version.parse().ok()? },
        ["value", value, "version", version] => {
            Reply::Read(Znode { value: value.parse().ok()?, version: version.parse().ok()? })
        }
        ["NONODE"] => Reply::NoNode,
        ["NODEEXISTS"] => Reply::NodeExists,
        ["BADVERSION"] => Reply::BadVersion,
        _ => return None,
    })
}
