//! The Python extension `hustings._core`. It converts values and forwards calls to the other crates.
//!
//! `ARCHITECTURE.md` describes all four crates.

#[cfg(feature = "python")]
mod python;
