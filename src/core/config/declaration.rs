//! Makes the structs, the defaults and the table of numeric settings from the rows of `settings.rs`.

use super::Config;
use std::time::Duration;

/// A numeric setting.
pub struct Setting {
    /// `section.name_unit`, as in Python and TOML.
    pub name: &'static str,
    /// Description for `hustings config show`.
    pub doc: &'static str,
    pub kind: Kind,
    pub min: f64,
    pub max: f64,
    /// False if a simulation warns that it has no effect.
    pub is_simulated: bool,
    pub get: fn(&Config) -> f64,
    /// Does not check the bounds.
    pub set: fn(&mut Config, f64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Bool,
    Int,
    Float,
}

pub(super) trait Number {
    const KIND: Kind;
    const TO_F64: fn(Self) -> f64;
    const FROM_F64: fn(f64) -> Self;
}

macro_rules! numbers {
    ($($($type:ty)|+: $kind:ident, $to:expr, $from:expr;)+) => {$($(
        impl Number for $type {
            const KIND: Kind = Kind::$kind;
            const TO_F64: fn(Self) -> f64 = $to;
            const FROM_F64: fn(f64) -> Self = $from;
        }
    )+)+};
}

numbers! {
    bool: Bool, f64::from, |value| value != 0.0;
    u32 | u64 | usize: Int, |count| count as f64, |value| value as Self;
    f64: Float, |value| value, |value| value;
    Duration: Float, |time| time.as_secs_f64(), Duration::from_secs_f64;
}

macro_rules! name {
    ($prefix:literal $field:ident Duration) => {
        concat!($prefix, stringify!($field), "_s")
    };
    ($prefix:literal $field:ident $type:ident) => {
        concat!($prefix, stringify!($field))
    };
}

macro_rules! settings {
    ($($(#[$about:meta])* $section:ident $prefix:literal |$config:ident| $place:expr => {$(
        $(#[$comment:meta])* $visibility:vis $field:ident: $type:ident = $default:expr
        $(, [$min:expr, $max:expr] $($simulated:ident)?, $doc:literal)?;
    )+})+) => {
        $(
            $(#[$about])*
            #[derive(Clone, Debug, PartialEq)]
            pub struct $section {
                $($(#[doc = $doc] #[doc = ""])? $(#[$comment])* $visibility $field: $type,)+
            }

            impl Default for $section {
                fn default() -> Self {
                    $section { $($field: $default,)+ }
                }
            }
        )+

        pub const SETTINGS: &[Setting] = &[$($($(Setting {
            name: name!($prefix $field $type),
            doc: $doc,
            kind: <$type>::KIND,
            min: $min,
            max: $max,
            is_simulated: $($simulated &)? true,
            get: |$config| <$type>::TO_F64($place.$field),
            set: |$config, value| $place.$field = <$type>::FROM_F64(value),
        },)?)+)+];
    };
}

pub(super) use {name, settings};
