//! The guide and the README show the code that is tested.

#[test]
fn guide_shows_the_whole_example_which_is_short() {
    let (guide, source) = (
        include_str!("../../../../docs/embedding.md"),
        include_str!("../../../../examples/seats/src/main.rs"),
    );
    let blocks = guide.split("```rust\n").skip(1).filter_map(|it| it.split_once("```"));
    let shown: Vec<_> = blocks.map(|(code, _)| code).filter(|code| source.contains(code)).collect();
    assert_eq!(shown.join("\n"), source);
    assert!(source.lines().count() <= 80);
}

#[test]
fn readme_shows_the_machine_that_is_tested() {
    let block = format!("```rust\n{}```", include_str!("stock.rs"));
    assert!(include_str!("../../../../README.md").contains(&block));
}
