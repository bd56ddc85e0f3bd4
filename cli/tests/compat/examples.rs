//! Compiles the examples of every release against this build. They are modules of this program,
//! which saves linking a program for each. A release has a copy only of those that it has added or
//! changed. `.ci/release` compares them with their releases. The only changes are those in
//! `many_watches.sed` and `three_nodes.sed`.

#![allow(warnings, clippy::all, clippy::use_self, clippy::manual_let_else, reason = "frozen files")]

#[rustfmt::skip]
#[path = "0.1.0/examples"]
mod v0_1_0 {
    mod claim_a_job;
    mod counter;
    mod embedded;
    mod many_sessions;
    mod many_watches;
    mod tour;
}

#[rustfmt::skip]
#[path = "0.2.0/examples"]
mod v0_2_0 {
    mod claim_a_job;
    mod counter;
    mod embedded;
    mod many_sessions;
    mod many_watches;
    mod tour;
}

#[rustfmt::skip]
#[path = "0.3.0/examples"]
pub(crate) mod v0_3_0 {
    pub(crate) mod access;
    mod claim_a_job;
    mod counter;
    mod embedded;
    mod many_sessions;
    mod many_watches;
    mod tour;
}

#[rustfmt::skip]
#[path = "0.5.0/examples"]
mod v0_5_0 {
    #[path = "seats/src/main.rs"]
    mod seats;
    #[path = "three_nodes/main.rs"]
    mod three_nodes;
}

#[rustfmt::skip]
#[path = "0.6.0/examples"]
mod v0_6_0 {
    #[path = "queue/src/main.rs"]
    mod queue;
    #[path = "three_nodes/main.rs"]
    mod three_nodes;
}

#[rustfmt::skip]
#[path = "0.7.0/examples"]
mod v0_7_0 {
    #[path = "queue/src/main.rs"]
    mod queue;
    #[path = "seats/src/main.rs"]
    mod seats;
}

#[rustfmt::skip]
#[path = "0.8.0/examples"]
mod v0_8_0 {
    #[path = "three_nodes/main.rs"]
    mod three_nodes;
}

#[test]
fn every_recorded_example_is_a_module_here() {
    let source = include_str!("examples.rs");
    for release in crate::releases::RELEASES {
        let dir = crate::data::fixtures().join(release).join("examples");
        // `.ci/release` checks that such a release has the examples of the previous one.
        if !dir.exists() {
            continue;
        }
        let (_, block) = source.split_once(&format!("\"{release}/examples\"")).expect("a module");
        let (block, _) = block.split_once('}').expect("its end");
        for entry in std::fs::read_dir(dir).expect("the examples of the release") {
            let path = entry.expect("an entry").path();
            let name = path.file_stem().expect("a name").display();
            assert!(block.contains(&format!("mod {name};")), "{}", path.display());
        }
    }
}
