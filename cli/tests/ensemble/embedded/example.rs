//! The guide shows the code that is tested.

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
