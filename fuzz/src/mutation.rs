//! Changes fuzz inputs at random.

use rand::rngs::SmallRng;
use rand::{Rng, RngExt};

const MAX_INPUT_BYTES: usize = 8 << 10;

/// Returns a random element of `inputs` with up to eight changes. In some cases, returns random
/// bytes instead.
pub fn mutate_random_input(inputs: &[Vec<u8>], rng: &mut SmallRng) -> Vec<u8> {
    let mut bytes = inputs[rng.random_range(0..inputs.len())].clone();
    if rng.random_range(0..16) == 0 {
        bytes = vec![0; rng.random_range(1..600)];
        rng.fill_bytes(&mut bytes);
    }
    for _ in 0..rng.random_range(0..=8) {
        mutate_once(&mut bytes, inputs, rng);
    }
    bytes.truncate(MAX_INPUT_BYTES);
    bytes
}

fn mutate_once(bytes: &mut Vec<u8>, inputs: &[Vec<u8>], rng: &mut SmallRng) {
    const BOUNDARY_VALUES: [u64; 8] =
        [0, 1, 0x7f, 0x80, 0xffff, 0x7fff_ffff, i64::MAX as u64, u64::MAX];
    if bytes.is_empty() {
        return bytes.push(rng.random());
    }
    let at = rng.random_range(0..bytes.len());
    let length = rng.random_range(1..=(bytes.len() - at).min(32));
    match rng.random_range(0..8) {
        0 => bytes[at] ^= 1 << rng.random_range(0..8),
        1 => bytes[at] = rng.random(),
        2 => {
            let number = BOUNDARY_VALUES[rng.random_range(0..BOUNDARY_VALUES.len())].to_le_bytes();
            let width = length.min(8);
            bytes[at..at + width].copy_from_slice(&number[..width]);
        }
        3 => drop(bytes.drain(at..at + length)),
        4 => {
            let copy = bytes[at..at + length].to_vec();
            let to = rng.random_range(0..=bytes.len());
            bytes.splice(to..to, copy);
        }
        5 => bytes.insert(at, rng.random()),
        6 => bytes.truncate(at),
        _ => {
            let other = &inputs[rng.random_range(0..inputs.len())];
            if !other.is_empty() {
                let from = rng.random_range(0..other.len());
                bytes.truncate(at);
                bytes.extend_from_slice(&other[from..]);
            }
        }
    }
}
