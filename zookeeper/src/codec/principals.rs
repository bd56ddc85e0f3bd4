//! The ids that an ACL may have in the schemes `sasl` and `x509`.

/// The attribute types that Java's `X500Principal` knows by name.
const ATTRIBUTE_KEYWORDS: [&str; 21] = [
    "C",
    "CN",
    "DC",
    "DNQ",
    "DNQUALIFIER",
    "EMAIL",
    "EMAILADDRESS",
    "GENERATION",
    "GIVENNAME",
    "INITIALS",
    "IP",
    "L",
    "O",
    "OU",
    "S",
    "SERIALNUMBER",
    "ST",
    "STREET",
    "SURNAME",
    "T",
    "UID",
];

/// ZooKeeper requires a name with a realm to have Kerberos's form, `service[/host]@realm`.
pub(super) fn is_sasl_name(id: &str) -> bool {
    id.split_once('@')
        .is_none_or(|(name, realm)| name.matches('/').count() <= 1 && !realm.contains(['/', '@']))
}

/// True for a distinguished name as in RFC 1779 or RFC 2253. Unlike Java, this does not check the
/// characters within a value: an id that no certificate has grants nothing.
pub(super) fn is_distinguished_name(id: &str) -> bool {
    if id.is_empty() {
        return true;
    }
    let mut attribute_start = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (index, byte) in id.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b',' | b';' | b'+' if !is_quoted => {
                if !is_attribute(&id[attribute_start..index]) {
                    return false;
                }
                attribute_start = index + 1;
            }
            _ => {}
        }
    }
    !is_quoted && !is_escaped && is_attribute(&id[attribute_start..])
}

fn is_attribute(text: &str) -> bool {
    let Some((attribute_type, _value)) = text.split_once('=') else { return false };
    let attribute_type = attribute_type.trim().to_ascii_uppercase();
    let oid = attribute_type.trim_prefix("OID.");
    let is_number = |arc: &str| !arc.is_empty() && arc.bytes().all(|byte| byte.is_ascii_digit());
    ATTRIBUTE_KEYWORDS.contains(&attribute_type.as_str())
        || (oid.contains('.') && oid.split('.').all(is_number))
}
