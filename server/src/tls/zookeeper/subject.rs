//! Prints the subject of a certificate like Java's `X500Principal.getName()`, which follows
//! RFC 2253. ACLs that were written for ZooKeeper compare this text.

use x509_parser::asn1_rs::{Class, Tag, ToDer};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];
/// Java 17 reads all of these as UTF-8, whatever their real encoding is.
const STRING_TAGS: [Tag; 6] = [
    Tag::Utf8String,
    Tag::PrintableString,
    Tag::T61String,
    Tag::Ia5String,
    Tag::GeneralString,
    Tag::BmpString,
];
const ESCAPED_CHARACTERS: &str = ",=+<>#;\"\\";
const ESCAPED_AT_THE_ENDS: [char; 2] = [' ', '\r'];

const DAMAGED_SUBJECT: &str = "the subject of its certificate is damaged; issue it again";
const EMPTY_SUBJECT: &str = "the subject of its certificate is empty; issue it again with a CN";
const AMBIGUOUS_SUBJECT: &str = "the subject of its certificate has characters that are neither \
    ASCII nor in UTF-8; issue it again with UTF8String";

/// The error says why there is no id. Unlike in Java, unrelated certificates never share one.
pub(crate) fn x509_id(certificate: &[u8]) -> Result<String, &'static str> {
    let (_, parsed) = parse_x509_certificate(certificate).map_err(|_| DAMAGED_SUBJECT)?;
    format_name(parsed.subject())
}

fn format_name(name: &X509Name<'_>) -> Result<String, &'static str> {
    let mut components = Vec::new();
    for component in name.iter_rdn() {
        let attributes: Result<Vec<_>, _> = component.iter().map(format_attribute).collect();
        components.push(attributes?.join("+"));
    }
    if components.is_empty() {
        return Err(EMPTY_SUBJECT);
    }
    components.reverse();
    Ok(components.join(","))
}

fn format_attribute(attribute: &AttributeTypeAndValue<'_>) -> Result<String, &'static str> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let value = attribute.attr_value();
    let is_string = value.class() == Class::Universal
        && value.header.is_primitive()
        && STRING_TAGS.contains(&value.tag());
    if let Some(keyword) = keyword
        && is_string
    {
        let text = decode(value.tag(), value.data).ok_or(AMBIGUOUS_SUBJECT)?;
        return Ok(format!("{keyword}={}", escape(text)));
    }
    let der = value.to_der_vec().map_err(|_| DAMAGED_SUBJECT)?;
    let hex: Vec<_> = der.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("{}=#{}", keyword.unwrap_or(&oid), hex.concat()))
}

/// `None` if Java would replace characters, or read one character of UTF-16 as two others.
fn decode(tag: Tag, bytes: &[u8]) -> Option<&str> {
    let is_misread = tag == Tag::BmpString && bytes.iter().step_by(2).any(|high| *high != 0);
    str::from_utf8(bytes).ok().filter(|_| !is_misread)
}

fn escape(text: &str) -> String {
    let inner_start = text.len() - text.trim_start_matches(ESCAPED_AT_THE_ENDS).len();
    let inner = inner_start..text.trim_end_matches(ESCAPED_AT_THE_ENDS).len();
    let mut escaped = String::new();
    for (index, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if !inner.contains(&index) || ESCAPED_CHARACTERS.contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// The expected texts are the output of OpenJDK 17.
#[cfg(test)]
mod tests {
    use super::*;
    use x509_parser::prelude::FromDer;

    const CN: &[u8] = &[0x55, 4, 3];
    const ORGANIZATION: &[u8] = &[0x55, 4, 10];
    const UNIT: &[u8] = &[0x55, 4, 11];
    const UTF8: u8 = 12;

    /// The encoded OID, the tag of the value, and its bytes.
    type Attribute<'a> = (&'a [u8], u8, &'a [u8]);

    fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
        [&[tag, u8::try_from(content.len()).unwrap()], content].concat()
    }

    fn format(components: &[&[Attribute<'_>]]) -> Result<String, &'static str> {
        let attribute = |(oid, tag, value): &Attribute<'_>| {
            encode(0x30, &[encode(6, oid), encode(*tag, value)].concat())
        };
        let component =
            |it: &&[Attribute<'_>]| encode(0x31, &Vec::from_iter(it.iter().flat_map(attribute)));
        let der = encode(0x30, &Vec::from_iter(components.iter().flat_map(component)));
        format_name(&X509Name::from_der(&der).unwrap().1)
    }

    #[test]
    fn components_are_reversed_and_only_nine_attributes_have_keywords() {
        let [country, locality, state, street, serial] = [6, 7, 8, 9, 5].map(|it| [0x55, 4, it]);
        let [domain, user] = [25, 1].map(|it| [9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 100, 1, it]);
        let email = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
        let cases: [(&[&[Attribute<'_>]], &str); 5] = [
            (
                &[
                    &[(&country, 19, b"DE")],
                    &[(ORGANIZATION, UTF8, b"Example")],
                    &[(CN, UTF8, b"kafka")],
                ],
                "CN=kafka,O=Example,C=DE",
            ),
            (
                &[
                    &[(&locality, UTF8, b"l")],
                    &[(&state, UTF8, b"s")],
                    &[(&street, UTF8, b"t")],
                    &[(UNIT, UTF8, b"u")],
                ],
                "OU=u,STREET=t,ST=s,L=l",
            ),
            (&[&[(&domain, 22, b"org")], &[(&user, UTF8, b"ann")]], "UID=ann,DC=org"),
            (
                &[&[(ORGANIZATION, UTF8, b"o")], &[(UNIT, UTF8, b"z"), (CN, UTF8, b"a")]],
                "OU=z+CN=a,O=o",
            ),
            (
                &[&[(&email, 22, b"a@b.c")], &[(&serial, 19, b"42")]],
                "2.5.4.5=#13023432,1.2.840.113549.1.9.1=#16056140622e63",
            ),
        ];
        for (components, expected) in cases {
            assert_eq!(format(components).unwrap(), expected);
        }
    }

    #[test]
    fn values_are_escaped_or_encoded_by_their_type() {
        let cases: [(u8, &[u8], &str); 12] = [
            (UTF8, br#"a,b=c+d<e>f#g;h"i\j"#, r#"a\,b\=c\+d\<e\>f\#g\;h\"i\\j"#),
            (UTF8, b"  a b \r", "\\ \\ a b\\ \\\r"),
            (UTF8, b"  ", r"\ \ "),
            (UTF8, b"a\0\n/@*", "a\\00\n/@*"),
            (UTF8, "M\u{fc}ller".as_bytes(), "M\u{fc}ller"),
            (UTF8, b"", ""),
            (20, "\u{fc}".as_bytes(), "\u{fc}"),
            (30, b"\0a\0b", "\\00a\\00b"),
            (27, b"a", "a"),
            (28, b"\0\0\0a", "#1c0400000061"),
            (18, b"42", "#12023432"),
            (26, b"a", "#1a0161"),
        ];
        for (tag, value, expected) in cases {
            assert_eq!(format(&[&[(CN, tag, value)]]), Ok(format!("CN={expected}")));
        }
    }

    #[test]
    fn subject_that_java_confuses_with_others_has_no_id() {
        assert_eq!(format(&[]), Err(EMPTY_SUBJECT));
        for (tag, value) in
            [(20, &b"M\xfcller"[..]), (UTF8, b"\xff"), (30, b"\0a\0\xfc"), (30, b"solr")]
        {
            assert_eq!(format(&[&[(CN, tag, value)]]), Err(AMBIGUOUS_SUBJECT));
        }
    }
}
