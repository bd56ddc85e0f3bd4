//! Operations that leaves and branches have in common.

use alloc::vec::Vec;
use core::iter;

/// Like `slice::partition_point`, but faster if the items are not in the cache. Each step of a
/// binary search waits for the load before it, whereas the processor runs these loads in parallel.
#[inline]
pub(super) fn partition_point<T>(items: &[T], is_before: impl Fn(&T) -> bool) -> usize {
    const ITEMS_PER_STEP: usize = 6;
    let (groups, _) = items.as_chunks::<ITEMS_PER_STEP>();
    let start = ITEMS_PER_STEP * groups.iter().take_while(|[.., last]| is_before(last)).count();
    let rest = items.get(start..).unwrap_or_default();
    start + rest.iter().take_while(|item| is_before(item)).count()
}

/// Allocates space for `capacity` items in all. By itself, the vector could grow to twice that.
pub(super) fn reserve<T>(items: &mut Vec<T>, capacity: usize) {
    items.reserve_exact(capacity - items.len());
}

/// Moves items between the end of `left` and the start of `right`, until `left` has `left_len`.
pub(super) fn move_boundary<T>(
    left: &mut Vec<T>,
    right: &mut Vec<T>,
    left_len: usize,
    capacity: usize,
) {
    if let Some(missing) = left_len.checked_sub(left.len()) {
        reserve(left, capacity);
        left.extend(right.drain(..missing));
    } else {
        reserve(right, capacity);
        right.splice(..0, left.drain(left_len..));
    }
}

/// Divides `items` into as few groups as possible, each with fewer than `capacity` items. The sizes
/// differ by at most one, so the last group is not sparse.
pub(super) fn even_groups<T>(items: Vec<T>, capacity: usize) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter();
    iter::from_fn(move || {
        let size = items.len().checked_div(items.len().div_ceil(capacity - 1))?;
        let mut group = Vec::with_capacity(capacity);
        group.extend(items.by_ref().take(size));
        Some(group)
    })
}
