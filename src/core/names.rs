//! The names of enum variants in settings, arguments and histories. `strum` derives them.

use crate::error::{Error, Result};

/// Maximum number of characters of an unknown name in an error.
const SHOWN_CHARS: usize = 40;

/// The variant with this name; the error lists all names after `problem`.
pub fn choose<T>(among: &[T], field: &str, name: &str, problem: &str) -> Result<T>
where
    T: Copy + Into<&'static str>,
{
    among.iter().copied().find(|&it| it.into() == name).ok_or_else(|| {
        let names: Vec<_> = among.iter().map(|&it| it.into()).collect();
        let shown: String = name.chars().take(SHOWN_CHARS).collect();
        Error::config(field, format!("{shown:?} {problem} {}", names.join(", ")))
    })
}
