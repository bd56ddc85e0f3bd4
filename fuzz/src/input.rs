//! Derives choices from the bytes of a fuzz input. When the input is used up, every choice is the
//! first option.

/// Remaining bytes of the input.
#[derive(Clone, Debug)]
pub(crate) struct FuzzInput<'a>(pub(crate) &'a [u8]);

impl FuzzInput<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the next byte, or 0 at the end of the input.
    pub(crate) fn next_byte(&mut self) -> u8 {
        match self.0.split_first() {
            Some((first, rest)) => {
                self.0 = rest;
                *first
            }
            None => 0,
        }
    }

    /// Returns a number below `bound`, which must be from 1 to 256.
    pub(crate) fn next_below(&mut self, bound: usize) -> usize {
        usize::from(self.next_byte()) % bound
    }

    /// Returns a number that is usually small, but can have any size.
    pub(crate) fn next_number(&mut self) -> u64 {
        match self.next_byte() {
            255 => u64::MAX - u64::from(self.next_byte()),
            254 => u64::from_le_bytes(std::array::from_fn(|_| self.next_byte())),
            small => u64::from(small),
        }
    }

    pub(crate) fn next_bool(&mut self) -> bool {
        self.next_byte() % 2 == 1
    }

    /// Returns the next bytes of the input. Their number, from 0 to 15, also comes from the input.
    pub(crate) fn next_bytes(&mut self) -> Vec<u8> {
        let length = self.next_below(16);
        (0..length).map(|_| self.next_byte()).collect()
    }
}

/// Splits an input into parts. Before each part, a byte gives its length.
pub(crate) fn split_length_prefixed(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut input = FuzzInput(input);
    std::iter::from_fn(move || {
        if input.is_empty() {
            return None;
        }
        let length = usize::from(input.next_byte()).min(input.0.len());
        let (part, rest) = input.0.split_at(length);
        input.0 = rest;
        Some(part)
    })
}
