//! Makes code from the rows of `table.rs`. It has a statement for each row, since some of it runs for every task.

/// The properties of an option, apart from its value.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) field: &'static str,
    pub(super) inheritance: Inheritance,
    pub(super) on_retry: OnRetry,
}

/// Which calls by name get an option that their function declares, if they do not set it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd)]
pub(super) enum Inheritance {
    /// Like `Retries`, but one rule of the call replaces all declared ones.
    RetryRules,
    /// Like `Calls`, and a task whose attempt finds that it is a workflow. `Registered` has a field for the option.
    Retries,
    /// All calls.
    Calls,
    /// Like `Calls`, by a rule of its own in [`super::Declaration::fill`].
    Custom,
    /// The scheduler decides.
    Scheduler,
    Never,
}

/// The treatment of an option if a failed task is retried with the current options of its function.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnRetry {
    Kept,
    Replaced,
    /// [`super::Declaration::applied_to`] has a rule of its own.
    Custom,
}

/// The value of an option with its unit, for display. For bytes and times, 0 means none.
pub enum OptionValue<'a> {
    Flag(&'a bool),
    InThread(&'a bool),
    Count(&'a u32),
    Bytes(&'a u64),
    Millis(&'a u64),
    Classes(&'a [String]),
}

/// The field of a row in a task, to `get` or to `set`. `dedup_key` and `needs` count as one value each.
macro_rules! place {
    (get $spec:ident.$field:ident in retry_rules) => {
        $spec.retry_rules.as_deref().unwrap_or(&NO_RULES).$field
    };
    (set $spec:ident.$field:ident in retry_rules) => {
        $spec.retry_rules.get_or_insert_default().$field
    };
    ($access:ident $spec:ident.$field:ident in timing) => {
        $spec.timing.$field
    };
    ($access:ident $spec:ident.$field:ident in $part:ident) => {
        $spec.$part
    };
    ($access:ident $spec:ident.$field:ident) => {
        $spec.$field
    };
}

/// A field as an [`OptionValue`] of the given unit.
macro_rules! value {
    (Hidden $field:expr) => {
        None
    };
    (Present $field:expr) => {
        Some(OptionValue::Flag(if $field.is_some() { &true } else { &false }))
    };
    ($unit:ident $field:expr) => {
        Some(OptionValue::$unit(&$field))
    };
}

/// Keeps a statement only for the rows that `Registered` has as its retries.
macro_rules! if_retries {
    ($(Retries)? $(RetryRules)? => $statement:expr) => {
        $statement
    };
    ($other:ident => $statement:expr) => {};
}

macro_rules! options {
    ($($name:ident: $unit:ident = $field:ident $(in $part:ident)?,
        $inheritance:ident, $on_retry:ident;
    )+) => {
        pub(super) const ROWS: &[Row] = &[$(Row {
            field: stringify!($field),
            inheritance: Inheritance::$inheritance,
            on_retry: OnRetry::$on_retry,
        }),+];

        impl pb::TaskSpec {
            /// The options that are not `Hidden`, by their names in Python.
            pub fn options(&self) -> impl Iterator<Item = (&'static str, OptionValue<'_>)> {
                let all = [$((stringify!($name), value!($unit self.$field))),+];
                all.into_iter().filter_map(|(name, value)| Some((name, value?)))
            }

            pub(super) fn set_retries(&mut self, retries: &pb::Registered) {
                $(if_retries!($inheritance => self.$field = Clone::clone(&retries.$field));)+
            }
        }

        impl TaskSpec {
            /// The retries of the task, without its other options.
            pub fn retries_to_proto(&self) -> pb::Registered {
                let mut retries = pb::Registered::default();
                $(if_retries!($inheritance => {
                    retries.$field = Clone::clone(&place!(get self.$field $(in $part)?))
                });)+
                retries
            }

            /// The first time that is longer than `max_ms`, with its field.
            pub(super) fn time_over(&self, max_ms: u64) -> Option<(&'static str, u64)> {
                $(let value = value!($unit place!(get self.$field $(in $part)?));
                if let Some(OptionValue::Millis(&ms)) = value && ms > max_ms {
                    return Some((stringify!($field), ms));
                })+
                None
            }

            /// True if an option of such a row is not zero.
            pub(super) fn has_option(&self, is_such: impl Fn(&Row) -> bool) -> bool {
                let are_zero = [$(is_zero(&place!(get self.$field $(in $part)?))),+];
                ROWS.iter().zip(are_zero).any(|(row, is_zero)| !is_zero && is_such(row))
            }

            /// Takes options from another task. `takes` gets the row of each that differs, and whether it is zero here.
            pub(super) fn take_options(&mut self, from: &Self, takes: impl Fn(Row, bool) -> bool) {
                let mut rows = ROWS.iter();
                $(let own = &place!(get self.$field $(in $part)?);
                let other = &place!(get from.$field $(in $part)?);
                if rows.next().is_some_and(|row| own != other && takes(*row, is_zero(own))) {
                    place!(set self.$field $(in $part)?) = Clone::clone(other);
                })+
                self.retry_rules.take_if(|rules| **rules == NO_RULES);
            }

        }
    };
}

pub(super) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(super) use {if_retries, options, place, value};
