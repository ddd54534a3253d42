//! Priority and depth of a task as one number; the lowest starts first. The high bits have 9 minus the priority, the
//! next [`MAX_DEPTH`] minus the depth, and the low ones are free for a turn among equal tasks.

/// Depths that are distinguished.
pub(crate) const MAX_DEPTH: u64 = 4_095;
/// The bits of a rank below priority and depth.
pub(crate) const TURN_BITS: u32 = 48;
/// The bits of a rank below the priority.
const DEPTH_BITS: u32 = 60;

pub(crate) fn rank_of(priority: u8, depth: u32) -> u64 {
    let height = MAX_DEPTH - u64::from(depth).min(MAX_DEPTH);
    (u64::from(9 - priority.min(9)) << DEPTH_BITS) | (height << TURN_BITS)
}

/// 9 minus the priority.
pub(crate) fn urgency(rank: u64) -> u8 {
    (rank >> DEPTH_BITS) as u8
}

/// The priority, from 0 to 9.
pub(crate) fn priority_of(rank: u64) -> usize {
    9 - usize::from(urgency(rank)).min(9)
}
