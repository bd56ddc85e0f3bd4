//! Runs the example for embedding a node.

#[allow(dead_code, reason = "the test calls what main calls")]
#[path = "../../examples/embedded.rs"]
mod embedded;

#[test]
fn embedded_example_reads_back_its_write() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(embedded::run(dir.path()).unwrap(), "hello, ensemble");
}
