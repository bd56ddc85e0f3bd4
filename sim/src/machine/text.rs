//! Compares and shows the values of a user's machine by their `Debug` text.

use std::fmt::Debug;
use std::mem;

/// The longest value that a report shows.
const MAX_SHOWN_CHARS: usize = 600;
/// The number of characters that a report shows on each side of a difference.
const CONTEXT_CHARS: usize = 100;

/// Values with a NaN differ from themselves, but have the same text.
pub(super) fn is_same<T: PartialEq + Debug>(one: &T, other: &T) -> bool {
    if one == other {
        return true;
    }
    let text = ordered_text(one);
    text.contains("NaN") && text == ordered_text(other)
}

/// Lets commands be compared without `PartialEq`, and whatever the order of their collections is.
pub(super) fn has_same_words<T: Debug>(one: &T, other: &T) -> bool {
    let (one, other) = (format!("{one:?}"), format!("{other:?}"));
    one == other || sorted_words(&one) == sorted_words(&other)
}

/// Whole words and numbers, and each other character by itself.
fn sorted_words(text: &str) -> Vec<&str> {
    let is_in_word = |letter: char| letter.is_alphanumeric() || "_.-".contains(letter);
    let words = text.split(|letter| !is_in_word(letter)).filter(|word| !word.is_empty());
    let punctuation = text.matches(|letter| !is_in_word(letter));
    let mut parts: Vec<&str> = words.chain(punctuation).collect();
    parts.sort_unstable();
    parts
}

pub(super) fn show(value: &impl Debug) -> String {
    excerpt(&ordered_text(value), 0, MAX_SHOWN_CHARS)
}

/// Shows two labelled values around their first difference, each on a line of its own.
pub(super) fn show_difference<T: Debug>(one: (&str, &T), other: (&str, &T)) -> String {
    let texts = [ordered_text(one.1), ordered_text(other.1)];
    if texts[0] == texts[1] {
        return format!("\n  `==` finds a difference that `Debug` omits: {}", show(one.1));
    }
    let pairs = texts[0].chars().zip(texts[1].chars());
    let equal_chars = pairs.take_while(|(left, right)| left == right).count();
    let start = equal_chars.saturating_sub(CONTEXT_CHARS);
    let width = one.0.len().max(other.0.len());
    let line = |label: &str, text: &str| {
        format!("\n  {label:>width$}: {}", excerpt(text, start, 2 * CONTEXT_CHARS))
    };
    let marker_column = width + 2 + equal_chars - start + if start > 0 { "...".len() } else { 0 };
    let marker = format!("\n  {}^ first difference", " ".repeat(marker_column));
    line(one.0, &texts[0]) + &line(other.0, &texts[1]) + &marker
}

/// Rounds down to a unit that is easy to read.
pub(super) fn show_millis(millis: u64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    match units.into_iter().find(|(unit, _)| millis >= 2 * unit) {
        Some((unit, name)) => format!("{} {name}", millis / unit),
        None => format!("{millis} ms"),
    }
}

fn excerpt(text: &str, start: usize, length: usize) -> String {
    let mut rest = text.chars().skip(start);
    let shown: String = rest.by_ref().take(length).collect();
    let before = if start > 0 { "..." } else { "" };
    let after = if rest.next().is_some() { "..." } else { "" };
    format!("{before}{shown}{after}")
}

/// The text between a bracket and the place that has been read.
#[derive(Default)]
struct Group {
    /// The parts before the last comma.
    items: Vec<String>,
    last_item: String,
}

impl Group {
    fn into_text(mut self, is_in_braces: bool) -> String {
        self.items.push(self.last_item);
        // `Debug` puts a space after the brace of a struct, but not after that of a map or a set.
        if is_in_braces && !self.items[0].starts_with(' ') {
            self.items.sort_unstable();
        }
        self.items.join(", ")
    }
}

/// The `Debug` text with the entries of each map and set sorted, because equal hash maps list
/// their entries in different orders.
fn ordered_text(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    let mut rest = text.as_str();
    let mut outer_groups = Vec::new();
    let mut group = Group::default();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest));
        rest = after;
        match token {
            ", " => group.items.push(mem::take(&mut group.last_item)),
            "{" | "[" | "(" => {
                group.last_item += token;
                outer_groups.push(mem::take(&mut group));
            }
            "}" | "]" | ")" => {
                if let Some(outer) = outer_groups.pop() {
                    let inner = mem::replace(&mut group, outer);
                    group.last_item += &inner.into_text(token == "}");
                }
                group.last_item += token;
            }
            _ => group.last_item += token,
        }
    }
    // A user's own `Debug` may leave brackets open.
    outer_groups.push(group);
    outer_groups.into_iter().map(|group| group.into_text(false)).collect()
}

/// The length of the literal, separator or single character with which `text` begins.
fn token_length(text: &str) -> usize {
    match text.as_bytes() {
        [b',', b' ', ..] => 2,
        [b'\'', b'\\', _, b'\'', ..] => 4,
        [b'\'', _, b'\'', ..] => 3,
        bytes @ [b'"', ..] => {
            let mut end = 1;
            while end < bytes.len() && bytes[end] != b'"' {
                end += if bytes[end] == b'\\' { 2 } else { 1 };
            }
            text.len().min(end + 1)
        }
        _ => text.chars().next().map_or(0, char::len_utf8),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Has this `Debug` text, and equals nothing, like a value with a NaN.
    struct Text(&'static str);

    impl Debug for Text {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str(self.0)
        }
    }

    impl PartialEq for Text {
        fn eq(&self, _: &Self) -> bool {
            false
        }
    }

    #[test]
    fn only_maps_and_sets_are_sorted() {
        let text = Text(r#"S { z: {2: [9, 8], 1: {'}', '"'}}, a: {"é, \"{", "a"} }"#);
        assert_eq!(show(&text), r#"S { z: {1: {'"', '}'}, 2: [9, 8]}, a: {"a", "é, \"{"} }"#);
    }

    #[test]
    fn unbalanced_text_is_kept() {
        for text in ["a) [b, (c", "\"open\\", "it's"] {
            assert_eq!(show(&Text(text)), text);
        }
    }

    #[test]
    fn nan_hides_no_other_difference() {
        assert!(is_same(&Text("{1: NaN, 2: 0.5}"), &Text("{2: 0.5, 1: NaN}")));
        assert!(!is_same(&Text("{1: NaN, 2: 0.5}"), &Text("{2: NaN, 1: 0.5}")));
        assert!(!is_same(&Text("[NaN, 0.5]"), &Text("[0.5, NaN]")));
    }

    #[test]
    fn commands_are_compared_by_whole_words() {
        assert!(has_same_words(&Text("{12, 3}"), &Text("{3, 12}")));
        assert!(!has_same_words(&12, &21));
        assert!(!has_same_words(&1.2, &2.1));
    }

    #[test]
    fn late_difference_is_shown_and_marked() {
        let (one, other) = ((vec![0; 1_000], 7), (vec![0; 1_000], 8));
        let text = show_difference(("a", &one), ("bb", &other));
        let lines: Vec<&str> = text.lines().collect();
        let column = lines[3].find('^').unwrap();
        assert_eq!((&lines[1][column..], &lines[2][column..]), ("7)", "8)"), "{text}");
        assert!(text.len() < 400, "{text}");
    }
}
