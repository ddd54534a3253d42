//! Checks the parameters of simulations.

use hustings_core::error::{Error, Result};
use std::fmt::Display;
use std::ops::RangeInclusive;

/// Returns `value` if it lies in `range`. Otherwise the error names `field`.
pub(crate) fn within<T: PartialOrd + Display>(
    field: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T> {
    if range.contains(&value) {
        return Ok(value);
    }
    let (least, most) = range.into_inner();
    Err(Error::config(field, format!("{value} is out of bounds; it must lie in [{least}, {most}]")))
}
