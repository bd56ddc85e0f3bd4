//! Reads and writes keys through Zabkeeper's HTTP API, one request at a time on each connection.

use zabkeeper_load::{
    ConnError, Driver, KEYS_PER_GROUP, Op, ROOT_PATH, RequestOutcome, ServerMessage, ValuePool,
};

const END_OF_HEAD: &[u8] = b"\r\n\r\n";

#[derive(Clone, Debug)]
pub(crate) struct HttpDriver {
    values: ValuePool,
    is_reading: bool,
}

impl HttpDriver {
    pub(crate) fn new(values: ValuePool) -> Self {
        Self { values, is_reading: false }
    }

    fn classify(&self, status: u16, body: &[u8]) -> RequestOutcome {
        match status {
            200 if self.is_reading && body.len() != self.values.value_bytes() => {
                RequestOutcome::Missing
            }
            200 => RequestOutcome::Success,
            // 201 means that a write has created its key, which should have existed.
            201 | 404 => RequestOutcome::Missing,
            503 => RequestOutcome::Refused,
            504 => RequestOutcome::Unknown,
            _ => RequestOutcome::Rejected,
        }
    }
}

impl Driver for HttpDriver {
    fn encode_request(&mut self, _slot: u32, op: Op, key: u32, out: &mut Vec<u8>) {
        self.is_reading = op.is_read();
        let (method, body) =
            if self.is_reading { ("GET", &[][..]) } else { ("PUT", self.values.next_value()) };
        let head = format!(
            "{method} /v1/kv{ROOT_PATH}/{:05}/{key:08} HTTP/1.1\r\n\
             Host: localhost\r\nContent-Length: {}\r\n\r\n",
            key / KEYS_PER_GROUP,
            body.len(),
        );
        out.extend_from_slice(head.as_bytes());
        out.extend_from_slice(body);
    }

    fn receive(
        &mut self,
        input: &[u8],
        _out: &mut Vec<u8>,
        on_message: &mut impl FnMut(ServerMessage),
    ) -> Result<usize, ConnError> {
        let Some(end) = input.windows(END_OF_HEAD.len()).position(|it| it == END_OF_HEAD) else {
            return Ok(0);
        };
        let (head, rest) = input.split_at(end + END_OF_HEAD.len());
        let (status, body_bytes) = parse_head(head).ok_or_else(|| {
            ConnError::ProtocolViolation("it has no HTTP status or no Content-Length".to_owned())
        })?;
        let Some(body) = rest.get(..body_bytes) else {
            return Ok(0);
        };
        on_message(ServerMessage::Reply(0, self.classify(status, body)));
        Ok(head.len() + body.len())
    }
}

/// Returns the status and the length of the body.
fn parse_head(head: &[u8]) -> Option<(u16, usize)> {
    let mut lines = str::from_utf8(head).ok()?.lines();
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let mut headers = lines.filter_map(|line| line.split_once(':'));
    let (_, length) = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"))?;
    Some((status, length.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(response: &str) -> Option<ServerMessage> {
        let mut driver = HttpDriver::new(ValuePool::new(3, zabkeeper_load::ValueContent::Random));
        driver.encode_request(0, Op::Read, 7, &mut Vec::new());
        let mut message = None;
        driver.receive(response.as_bytes(), &mut Vec::new(), &mut |it| message = Some(it)).unwrap();
        message
    }

    #[test]
    fn a_read_succeeds_only_with_the_whole_value() {
        let response = "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nred";
        let reply = |outcome| Some(ServerMessage::Reply(0, outcome));
        for length in 0..response.len() {
            assert_eq!(read(&response[..length]), None);
        }
        assert_eq!(read(response), reply(RequestOutcome::Success));
        assert_eq!(
            read(&response.replace('3', "2").replace("red", "re")),
            reply(RequestOutcome::Missing)
        );
        assert_eq!(read(&response.replace("200", "503")), reply(RequestOutcome::Refused));
    }
}
