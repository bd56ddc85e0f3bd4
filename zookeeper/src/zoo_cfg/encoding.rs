//! The encodings in which configuration files are saved.

/// Decodes UTF-16, UTF-8, or else Latin-1, which is the encoding of Java's properties files.
/// Removes byte order marks, also those that remain inside concatenated files.
pub(crate) fn decode_text(bytes: &[u8]) -> String {
    let text = match bytes {
        // Without a byte order mark, the first character is ASCII in practice.
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => decode_utf16(bytes, u16::from_be_bytes),
        _ => bytes.split_inclusive(|byte| *byte == b'\n').map(decode_line).collect(),
    };
    text.replace('\u{feff}', "")
}

fn decode_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> String {
    let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(to_unit).collect();
    String::from_utf16_lossy(&units)
}

/// Lines are decoded separately, so that an old comment in Latin-1 does not change the others.
fn decode_line(line: &[u8]) -> String {
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    match str::from_utf8(line) {
        Ok(text) => text.to_owned(),
        Err(_) => line.iter().copied().map(char::from).collect(),
    }
}
