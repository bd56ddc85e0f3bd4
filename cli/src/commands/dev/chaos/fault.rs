//! The faults, as users request them and as `dev` reports them.

use super::request::OP_NAMES;
use crate::output::{escape_controls, excerpt};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use std::fmt;
use zabkeeper_core::types::SessionId;
use zabkeeper_server::formats::session_id::parse_session_id;
use zabkeeper_tree::api::Path;

pub(super) const DEFAULT_RATE: f64 = 0.02;
pub(super) const MAX_DURATION_MILLIS: u64 = 120_000;
const FAULT_CHOICES: &str =
    "one of lose-request, lose-reply, delay, disconnect, expire, kill-leader, pause, random";

/// The body of a POST. A missing session stands for all sessions.
#[derive(Debug)]
pub(super) enum Fault {
    Request(Rule),
    Disconnect(Option<SessionId>),
    Expire(Option<SessionId>),
    KillLeader,
    Pause { millis: u64 },
    Random { seed: Option<u64>, rate: f64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestFault {
    LoseRequest,
    LoseReply,
    Delay { millis: u64 },
}

impl RequestFault {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::LoseRequest => "lose-request",
            Self::LoseReply => "lose-reply",
            Self::Delay { .. } => "delay",
        }
    }

    pub(super) fn millis(self) -> Option<u64> {
        match self {
            Self::Delay { millis } => Some(millis),
            Self::LoseRequest | Self::LoseReply => None,
        }
    }
}

/// A fault that waits for a matching request.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) fault: RequestFault,
    pub(super) op: Option<&'static str>,
    pub(super) under: Option<String>,
    pub(super) session: Option<SessionId>,
    /// Number of matches that may still pass.
    pub(super) skip: u64,
}

impl Rule {
    pub(super) fn to_json(&self, id: u64) -> Value {
        without_nulls(json!({
            "id": id,
            "fault": self.fault.name(),
            "ms": self.fault.millis(),
            "op": self.op,
            "under": self.under,
            "session": self.session.map(session_text),
            "skip": self.skip,
        }))
    }
}

impl Fault {
    pub(super) fn parse(body: &[u8]) -> Result<Self, String> {
        let values = serde_json::from_slice(body).map_err(|error| {
            let error = excerpt(&error.to_string());
            format!(r#"send a JSON object such as {{"fault":"lose-reply"}}: {error}"#)
        })?;
        let mut fields = Fields { values, known: Vec::new() };
        let name = fields.required("fault", FAULT_CHOICES, |it| it.as_str().map(str::to_owned))?;
        let fault = match name.as_str() {
            "lose-request" => Self::Request(fields.rule(RequestFault::LoseRequest)?),
            "lose-reply" => Self::Request(fields.rule(RequestFault::LoseReply)?),
            "delay" => {
                let millis = fields.millis()?;
                Self::Request(fields.rule(RequestFault::Delay { millis })?)
            }
            "disconnect" => Self::Disconnect(fields.session()?),
            "expire" => Self::Expire(fields.session()?),
            "kill-leader" => Self::KillLeader,
            "pause" => Self::Pause { millis: fields.millis()? },
            "random" => Self::Random { seed: fields.integer("seed")?, rate: fields.rate()? },
            _ => {
                return Err(format!("there is no fault '{}'; use {FAULT_CHOICES}", excerpt(&name)));
            }
        };
        match fields.values.keys().next() {
            None => Ok(fault),
            Some(field) => Err(format!(
                "{name} has no field '{}'; it accepts only {}",
                excerpt(field),
                fields.known.join(", ")
            )),
        }
    }
}

/// The fields that have not been read yet, and the names that were asked for.
struct Fields {
    values: Map<String, Value>,
    known: Vec<&'static str>,
}

impl Fields {
    fn optional<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        parse: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<Option<T>, String> {
        self.known.push(name);
        let Some(value) = self.values.remove(name).filter(|value| !value.is_null()) else {
            return Ok(None);
        };
        let error = || format!("'{name}' must be {expected}, not {}", excerpt(&value.to_string()));
        parse(&value).map(Some).ok_or_else(error)
    }

    fn required<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        parse: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<T, String> {
        let value = self.optional(name, expected, parse)?;
        value.ok_or_else(|| format!("add the field '{name}': {expected}"))
    }

    fn rule(&mut self, fault: RequestFault) -> Result<Rule, String> {
        let op_choices = format!("one of {}", OP_NAMES.join(", "));
        Ok(Rule {
            fault,
            op: self.optional("op", &op_choices, |it| OP_NAMES.into_iter().find(|op| it == op))?,
            under: self.optional("under", "an absolute path such as /locks", parse_path)?,
            session: self.session()?,
            skip: self.integer("skip")?.unwrap_or(0),
        })
    }

    fn session(&mut self) -> Result<Option<SessionId>, String> {
        self.optional("session", r#"an id such as 26 or "0x1a""#, |value| match value {
            Value::String(text) => parse_session_id(text).ok(),
            _ => value.as_u64().map(SessionId::new),
        })
    }

    fn integer(&mut self, name: &'static str) -> Result<Option<u64>, String> {
        self.optional(name, "an integer from 0 to 2^64 - 1", Value::as_u64)
    }

    fn millis(&mut self) -> Result<u64, String> {
        let parse = |it: &Value| it.as_u64().filter(|it| (1..=MAX_DURATION_MILLIS).contains(it));
        self.required("ms", &format!("an integer from 1 to {MAX_DURATION_MILLIS}"), parse)
    }

    fn rate(&mut self) -> Result<f64, String> {
        let parse = |it: &Value| it.as_f64().filter(|it| (0.0..=1.0).contains(it));
        Ok(self.optional("rate", "a number from 0 to 1", parse)?.unwrap_or(DEFAULT_RATE))
    }
}

fn parse_path(value: &Value) -> Option<String> {
    let text = value.as_str().filter(|text| text.starts_with('/'))?;
    Path::parse(text.trim_end_matches('/')).ok().map(|path| path.to_string())
}

/// A small seed is easy to copy, and exact in every parser of JSON.
pub(super) fn choose_seed() -> u64 {
    rand::random::<u32>().into()
}

/// A fault that has been injected.
#[derive(Clone, Debug, Default)]
pub(crate) struct FiredFault {
    pub(super) id: u64,
    pub(super) name: &'static str,
    pub(super) fired_at: Timestamp,
    pub(super) millis: Option<u64>,
    pub(super) node: Option<String>,
    pub(super) session: Option<SessionId>,
    /// The number of the request within its session.
    pub(super) request: Option<u64>,
    pub(super) op: Option<&'static str>,
    pub(super) path: Option<String>,
    /// What the lost reply said.
    pub(super) result: Option<&'static str>,
}

impl FiredFault {
    pub(super) fn new(id: u64, name: &'static str) -> Self {
        Self { id, name, ..Self::default() }
    }

    pub(crate) fn to_json(&self) -> Value {
        without_nulls(json!({
            "id": self.id,
            "fault": self.name,
            "fired_at_ms": self.fired_at.as_millisecond(),
            "ms": self.millis,
            "node": self.node,
            "session": self.session.map(session_text),
            "request": self.request,
            "op": self.op,
            "path": self.path,
            "result": self.result,
        }))
    }
}

impl fmt::Display for FiredFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.fired_at.strftime("%H:%M:%S%.3f"), self.name)?;
        let details = [
            self.millis.map(|millis| format!("{millis} ms")),
            self.node.clone(),
            self.session.map(|session| format!("session {}", session_text(session))),
            self.request.zip(self.op).map(|(number, op)| format!("request {number}: {op}")),
            self.path.as_deref().map(escape_controls),
            self.result.map(|result| format!("({result})")),
        ];
        details.iter().flatten().try_for_each(|detail| write!(f, " {detail}"))
    }
}

pub(super) fn session_text(session: SessionId) -> String {
    format!("{:#x}", session.get())
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}
