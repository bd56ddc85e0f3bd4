//! The syntax of a token: `name=value` or `name="value"`, separated by commas.

/// The limit of RFC 2831 for a client's token. Challenges are shorter.
const MAX_TOKEN_BYTES: usize = 4096;

/// The directives of a token, without quotes and escapes.
pub(super) struct Directives<'a>(Vec<(&'a [u8], Vec<u8>)>);

/// A token is too long or has a syntax error, or a directive is missing or repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct MalformedToken;

impl<'a> Directives<'a> {
    pub(super) fn parse(token: &'a [u8]) -> Result<Self, MalformedToken> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(MalformedToken);
        }
        let mut directives = Vec::new();
        let mut rest = token.trim_ascii_start();
        while !rest.is_empty() {
            // The grammar allows empty elements in a list.
            if let Some(after_comma) = rest.strip_prefix(b",") {
                rest = after_comma.trim_ascii_start();
                continue;
            }
            let (name, after_name) = split_word(rest, b",=\"")?;
            let value = after_name.trim_ascii_start().strip_prefix(b"=").ok_or(MalformedToken)?;
            let (value, after_value) = split_value(value.trim_ascii_start())?;
            directives.push((name, value));
            rest = after_value.trim_ascii_start();
            if !matches!(rest.first(), None | Some(b',')) {
                return Err(MalformedToken);
            }
        }
        Ok(Self(directives))
    }

    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        let matching = self.0.iter().filter(|(it, _)| it.eq_ignore_ascii_case(name.as_bytes()));
        matching.map(|(_, value)| value.as_slice())
    }

    pub(super) fn optional(&self, name: &str) -> Result<Option<&[u8]>, MalformedToken> {
        let mut values = self.all(name);
        match (values.next(), values.next()) {
            (value, None) => Ok(value),
            _ => Err(MalformedToken),
        }
    }

    pub(super) fn required(&self, name: &str) -> Result<&[u8], MalformedToken> {
        self.optional(name)?.ok_or(MalformedToken)
    }
}

/// Splits `input` before the first space or delimiter. The word must not be empty.
fn split_word<'a>(
    input: &'a [u8],
    delimiters: &[u8],
) -> Result<(&'a [u8], &'a [u8]), MalformedToken> {
    let is_end = |byte: &u8| byte.is_ascii_whitespace() || delimiters.contains(byte);
    match input.iter().position(is_end).unwrap_or(input.len()) {
        0 => Err(MalformedToken),
        length => Ok(input.split_at(length)),
    }
}

fn split_value(input: &[u8]) -> Result<(Vec<u8>, &[u8]), MalformedToken> {
    let Some(quoted) = input.strip_prefix(b"\"") else {
        return split_word(input, b",\"").map(|(word, rest)| (word.to_vec(), rest));
    };
    let mut value = Vec::new();
    let mut bytes = quoted.iter();
    loop {
        match *bytes.next().ok_or(MalformedToken)? {
            b'"' => return Ok((value, bytes.as_slice())),
            b'\\' => value.push(*bytes.next().ok_or(MalformedToken)?),
            byte => value.push(byte),
        }
    }
}

/// Appends `name="value",`.
pub(super) fn write_quoted(token: &mut Vec<u8>, name: &str, value: &[u8]) {
    token.extend_from_slice(name.as_bytes());
    token.extend_from_slice(b"=\"");
    for &byte in value {
        if matches!(byte, b'"' | b'\\') {
            token.push(b'\\');
        }
        token.push(byte);
    }
    token.extend_from_slice(b"\",");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_empty_elements_case_and_escapes_are_accepted() {
        let token = b" ,User = \"a,\\\"b\\\\\" ,,\r\n\tnc=01, empty=\"\",";
        let directives = Directives::parse(token).unwrap();
        assert_eq!(directives.required("user"), Ok(&b"a,\"b\\"[..]));
        assert_eq!(directives.required("nc"), Ok(&b"01"[..]));
        assert_eq!(directives.required("empty"), Ok(&b""[..]));
        assert_eq!(directives.optional("qop"), Ok(None));
    }

    #[test]
    fn syntax_errors_and_long_tokens_are_refused() {
        let long = format!("a={}", "b".repeat(MAX_TOKEN_BYTES - 1));
        for token in ["a", "a=", "=b", "a=,b=c", "a=\"b", "a=\"b\\", "a=\"b\"c", "a=b c=d", &long] {
            assert!(Directives::parse(token.as_bytes()).is_err(), "{token}");
        }
        assert!(Directives::parse(&long.as_bytes()[..MAX_TOKEN_BYTES]).is_ok());
    }
}
