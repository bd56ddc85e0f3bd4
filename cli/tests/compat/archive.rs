//! Packs a data directory into a small file. Long runs of zeros, which fill most of a journal, are
//! omitted.
//!
//! The archive has an entry for each file: the length of its name, its name, its size, the number
//! of its parts, and the parts. A part consists of its offset, its length and its bytes. Numbers
//! are little-endian and have 64 bits. The entry of a directory has a name that ends with `/`, and
//! no parts.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::Path;

/// Minimum length in bytes of a run of zeros that is omitted. Shorter runs are stored.
const GAP: usize = 64;

/// Packs the contents of a directory.
pub(crate) fn pack(dir: &Path) -> Vec<u8> {
    let mut out = Vec::new();
    pack_below(dir, "", &mut out);
    out
}

fn pack_below(dir: &Path, prefix: &str, out: &mut Vec<u8>) {
    let entries = fs::read_dir(dir).expect("the directory can be read");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    for path in paths {
        let name = path.file_name().expect("a name").to_str().expect("a plain name");
        let name = format!("{prefix}{name}");
        if path.is_dir() {
            put_entry(&format!("{name}/"), &[], out);
            pack_below(&path, &format!("{name}/"), out);
        } else {
            put_entry(&name, &fs::read(&path).expect("the file can be read"), out);
        }
    }
}

fn put_entry(name: &str, bytes: &[u8], out: &mut Vec<u8>) {
    let parts = parts(bytes);
    put_bytes(name.as_bytes(), out);
    put_number(bytes.len(), out);
    put_number(parts.len(), out);
    for (start, end) in parts {
        put_number(start, out);
        put_bytes(&bytes[start..end], out);
    }
}

/// Returns the start and end of each part. Parts are separated by long runs of zeros.
fn parts(bytes: &[u8]) -> Vec<(usize, usize)> {
    let mut parts: Vec<(usize, usize)> = Vec::new();
    for (at, _) in bytes.iter().enumerate().filter(|(_, byte)| **byte != 0) {
        match parts.last_mut().filter(|(_, end)| at - *end < GAP) {
            Some((_, end)) => *end = at + 1,
            None => parts.push((at, at + 1)),
        }
    }
    parts
}

fn put_number(number: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&(number as u64).to_le_bytes());
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_number(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Creates a directory from an archive.
pub(crate) fn unpack(mut archive: &[u8], dir: &Path) {
    fs::create_dir_all(dir).expect("the directory can be made");
    while !archive.is_empty() {
        let name = str::from_utf8(take_bytes(&mut archive)).expect("a plain name");
        let (size, parts) = (take_number(&mut archive), take_number(&mut archive));
        let path = dir.join(name);
        if name.ends_with('/') {
            // A node refuses a history that everybody may write, as the umask 0 would allow.
            DirBuilder::new().mode(0o755).recursive(true).create(path).expect("a directory");
            continue;
        }
        let file = File::create(path).expect("a file can be made");
        file.set_len(size).expect("it can have any length");
        for _ in 0..parts {
            let offset = take_number(&mut archive);
            file.write_all_at(take_bytes(&mut archive), offset).expect("it can be written");
        }
    }
}

fn take_number(archive: &mut &[u8]) -> u64 {
    let (number, rest) = archive.split_first_chunk().expect("a whole archive");
    *archive = rest;
    u64::from_le_bytes(*number)
}

fn take_bytes<'a>(archive: &mut &'a [u8]) -> &'a [u8] {
    let length = usize::try_from(take_number(archive)).expect("a small archive");
    let (bytes, rest) = archive.split_at(length);
    *archive = rest;
    bytes
}

#[test]
fn a_directory_comes_back_as_it_was() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    fs::create_dir_all(from.join("inner/empty")).expect("directories");
    let sparse = [&[0; 100][..], b"a", &[0; 63], b"b", &[0; 64], b"c", &[0; 100]].concat();
    fs::write(from.join("inner/sparse"), &sparse).expect("a file");
    fs::write(from.join("nothing"), b"").expect("a file");
    let packed = pack(&from);
    unpack(&packed, &to);
    assert_eq!(fs::read(to.join("inner/sparse")).expect("a file"), sparse);
    assert_eq!(pack(&to), packed);
}
