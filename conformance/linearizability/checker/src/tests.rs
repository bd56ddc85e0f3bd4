use std::time::Duration;

use crate::history::{MalformedLine, parse};
use crate::{Verdict, first_unexplained_line, judge, run};

const TIMEOUT: Duration = Duration::from_secs(60);
const CREATION: &str = "7 a 0 1 create 10 -> version 0";

/// Whether these lines are linearizable after `CREATION`.
fn is_linearizable(lines: &[&str]) -> bool {
    let history = parse(&format!("{CREATION}\n{}", lines.join("\n"))).unwrap();
    let verdict = judge(&history, TIMEOUT);
    assert!(verdict.undecided.is_empty());
    verdict.exit_code() == 0
}

#[test]
fn a_read_may_miss_only_a_concurrent_write() {
    let write = "7 a 2 5 set 11 -> version 1";
    assert!(is_linearizable(&[write, "7 b 4 7 get -> value 10 version 0"]));
    assert!(is_linearizable(&[write, "7 b 3 4 get -> value 11 version 1"]));
    assert!(!is_linearizable(&[write, "7 b 6 7 get -> value 10 version 0"]));
}

#[test]
fn a_read_must_have_both_the_value_and_the_version() {
    assert!(!is_linearizable(&["7 b 2 3 get -> value 10 version 1"]));
    assert!(!is_linearizable(&["7 b 2 3 get -> value 11 version 0"]));
}

#[test]
fn each_write_gets_the_next_version() {
    let write = "7 a 2 5 set 11 -> version 1";
    assert!(is_linearizable(&[write, "7 b 2 5 set 12 -> version 2"]));
    assert!(!is_linearizable(&[write, "7 b 2 5 set 12 -> version 1"]));
    assert!(!is_linearizable(&[write, "7 b 2 5 set 12 -> version 3"]));
}

#[test]
fn a_conditional_set_succeeds_exactly_if_its_version_is_current() {
    let winner = "7 a 2 5 set 11 if 0 -> version 1";
    assert!(is_linearizable(&[winner, "7 b 2 5 set 12 if 0 -> BADVERSION"]));
    assert!(!is_linearizable(&[winner, "7 b 2 5 set 12 if 0 -> version 2"]));
    assert!(!is_linearizable(&[winner, "7 b 6 7 set 12 if 1 -> BADVERSION"]));
}

#[test]
fn a_key_is_created_once_and_stays() {
    assert!(is_linearizable(&["7 b 2 3 create 11 -> NODEEXISTS", "8 b 4 5 get -> NONODE"]));
    assert!(!is_linearizable(&["7 b 2 3 create 11 -> version 0"]));
    assert!(!is_linearizable(&["7 b 2 3 get -> NONODE"]));
    assert!(!is_linearizable(&["8 b 2 3 create 11 -> NODEEXISTS"]));
}

#[test]
fn an_unknown_write_may_take_effect_late_or_never() {
    let write = "7 a 2 3 set 11 -> unknown";
    let old_read = "7 b 4 5 get -> value 10 version 0";
    assert!(is_linearizable(&[write, old_read]));
    assert!(is_linearizable(&[write, old_read, "7 b 6 7 get -> value 11 version 1"]));
}

#[test]
fn an_unknown_write_is_not_early_repeated_or_undone() {
    let write = "7 a 4 5 set 11 -> unknown";
    let new_read = "7 b 6 7 get -> value 11 version 1";
    assert!(!is_linearizable(&[write, "7 b 2 3 get -> value 11 version 1"]));
    assert!(!is_linearizable(&[write, new_read, "7 b 8 9 get -> value 11 version 2"]));
    assert!(!is_linearizable(&[write, new_read, "7 b 8 9 get -> value 10 version 0"]));
}

#[test]
fn an_unknown_write_keeps_its_condition() {
    let write = "7 a 2 3 set 11 if 5 -> unknown";
    assert!(is_linearizable(&[write, "7 b 4 5 get -> value 10 version 0"]));
    assert!(!is_linearizable(&[write, "7 b 4 5 get -> value 11 version 1"]));
}

#[test]
fn a_timeout_is_neither_a_pass_nor_a_violation() {
    // The search must try every subset of these writes before it can reject the read.
    let writes: String =
        (11..75).map(|value| format!("7 a 2 3 set {value} -> unknown\n")).collect();
    let history = parse(&format!("{CREATION}\n{writes}7 b 4 5 get -> NONODE")).unwrap();
    let verdict = judge(&history, Duration::from_millis(10));
    assert_eq!(verdict, Verdict { violated: Vec::new(), undecided: vec![7] });
    assert_eq!(verdict.exit_code(), 3);
}

#[test]
fn the_stale_read_is_named() {
    let text = format!(
        "{CREATION}\n7 a 2 3 set 11 -> version 1\n7 b 4 5 get -> value 10 version 0\n\
         7 a 6 7 set 12 -> version 2"
    );
    assert_eq!(first_unexplained_line(&parse(&text).unwrap()[&7], TIMEOUT), Some(3));
}

#[test]
fn damaged_and_empty_histories_are_refused() {
    for line in ["7 a 2 3 set 11 -> vers", "7 a 3 2 get -> NONODE", "7 a 2 3 delete -> NONODE", ""]
    {
        let error = parse(&format!("{CREATION}\n{line}\n")).err();
        assert_eq!(error, Some(MalformedLine { number: 2 }), "{line}");
    }
    assert_eq!(run(&["/dev/null".to_owned()]), Err("/dev/null has no operations".to_owned()));
}
