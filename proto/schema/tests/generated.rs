//! Checks that the generated structs in `proto/src/wire` match the `.proto` files. In
//! `proto/schema`, `UPDATE=1 cargo test --test generated` generates the structs again.

use std::path::Path;

const PROTO_FILES: [&str; 6] = ["common", "election", "peer", "access", "client", "journal"];

#[test]
fn generated_code_is_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let files = PROTO_FILES.map(|name| format!("zabkeeper/v1/{name}.proto"));
    let descriptors = protox::compile(files, [root.join("proto")]).expect("valid .proto files");
    let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join("wire");
    std::fs::create_dir_all(&out).unwrap();
    prost_build::Config::new()
        .bytes(["."])
        // Do not generate `Entry` and `Forwarded`, because these types are written by hand.
        .extern_path(".zabkeeper.v1.Entry", "crate::fast_path::payloads::Entry")
        .extern_path(".zabkeeper.v1.Forwarded", "crate::fast_path::payloads::Forwarded")
        .out_dir(&out)
        .compile_fds(descriptors)
        .expect("generated structs");
    let generated = std::fs::read_to_string(out.join("zabkeeper.v1.rs")).unwrap();
    let committed = root.join("src/wire/zabkeeper.v1.rs");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&committed, &generated).unwrap();
    }
    let existing = std::fs::read_to_string(&committed).unwrap_or_default();
    assert!(
        existing == generated,
        "{} is not what the .proto files say: run this test with UPDATE=1",
        committed.display()
    );
}
