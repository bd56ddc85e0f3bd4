//! Runs the examples of the client tutorial, and checks that the tutorial contains them word for
//! word.

#[allow(dead_code, reason = "the test calls what main calls")]
#[path = "../../../client/examples/tour.rs"]
mod tour;

use crate::support::TestEnsemble;

#[test]
fn the_tour_of_the_client_library_works() {
    let ensemble = TestEnsemble::start();
    tour::run(&ensemble.endpoints()).expect("every step works");
}

#[test]
fn every_example_of_the_documents_is_a_part_of_the_tour() {
    let tour = strip_indentation(concat!(
        include_str!("../../../client/examples/tour.rs"),
        include_str!("../../../client/examples/access.rs")
    ));
    for (name, text, min_examples) in [
        ("client.md", include_str!("../../../docs/client.md"), 10),
        ("data-model.md", include_str!("../../../docs/data-model.md"), 1),
    ] {
        let blocks = text.split("```rust\n").skip(1);
        let blocks: Vec<_> = blocks.filter_map(|rest| rest.split("```").next()).collect();
        assert!(blocks.len() >= min_examples, "{name} has only {} examples", blocks.len());
        for block in blocks {
            assert!(tour.contains(&strip_indentation(block)), "{name}: not in the tour:\n{block}");
        }
    }
}

/// Removes the indentation and the empty lines of a text.
fn strip_indentation(text: &str) -> String {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| format!("{line}\n"))
        .collect()
}
