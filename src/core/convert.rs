//! Converts core types to protobuf messages and back. A type lists its fields once for both directions, so that the two
//! cannot disagree. A field that is not listed does not compile.

use bytes::Bytes;
use std::sync::Arc;

/// Copies a payload to where it is kept. A slice would keep the whole buffer of its entry in memory.
pub type Keep<'a> = &'a dyn Fn(&[u8]) -> Bytes;

pub(crate) const UNKNOWN: &str = "it is missing, or of a later version";

/// A type that is a `P` in messages.
pub trait Convert<P>: Sized {
    /// Payloads are shared, not copied.
    fn write(&self) -> P;

    /// `keep` copies each payload out of the buffer that it was decoded from. Without it, payloads are shared.
    fn read(field: P, keep: Option<Keep<'_>>) -> Result<Self, String>;
}

/// Implements [`Convert`] by two expressions.
macro_rules! convert {
    ($own:ty = $wire:ty, |$it:pat_param| $write:expr, |$field:ident, $keep:tt| $read:expr) => {
        impl $crate::convert::Convert<$wire> for $own {
            #[inline]
            fn write(&self) -> $wire {
                let $it = self;
                $write
            }

            #[inline]
            fn read($field: $wire, $keep: Option<$crate::Keep<'_>>) -> Result<Self, String> {
                $read
            }
        }
    };
}

/// Like [`convert`] for a message, which may also be a boxed or a required field of another one.
macro_rules! message {
    ($own:ty = $wire:ty, $($directions:tt)*) => {
        convert!($own = $wire, $($directions)*);
        convert!($own = Box<$wire>, |it| Box::new(it.write()), |it, keep| Self::read(*it, keep));
        convert!($own = Option<$wire>, |it| Some(it.write()), |field, keep| {
            Self::read(field.ok_or($crate::convert::UNKNOWN)?, keep)
        });
        convert!($own = Option<Box<$wire>>, |it| Some(it.write()), |field, keep| {
            Self::read(field.ok_or($crate::convert::UNKNOWN)?, keep)
        });
    };
}

/// Puts the name of a field before its problem, unless it is there.
#[cold]
pub(crate) fn at(field: &str, problem: String) -> String {
    if problem.starts_with(field) { problem } else { format!("{field}: {problem}") }
}

/// Reads a field. An error begins with its name.
macro_rules! read {
    ($name:ident, $field:expr, $keep:expr) => {
        match $crate::convert::Convert::read($field, $keep) {
            Ok(value) => value,
            Err(problem) => return Err($crate::convert::at(stringify!($name), problem)),
        }
    };
}

/// Converts a struct. It lists the fields of the message; `a as b` is one that the struct calls `b`. `write` and `read`
/// compute the remaining fields of the message and of the struct.
macro_rules! record {
    ($own:ident = pb::$wire:ident { $($name:ident $(as $alias:ident)?),* }) => {
        record!($own = pb::$wire { $($name $(as $alias)?),* } write(it) {} read(it, keep) {});
    };
    ($own:ident = pb::$wire:ident { $($name:ident $(as $alias:ident)?),* } $($computed:tt)+) => {
        record!(@ $own $wire $([$name $($alias)? $name])* $($computed)+);
    };
    (@ $own:ident $wire:ident $([$name:ident $field:ident $($_name:ident)?])*
        write($it:ident) { $($written:ident: $write:expr),* $(; ..$unwritten:expr)? }
        read($message:ident, $keep:ident) { $($read:ident: $value:expr),* $(; ..$unread:expr)? }
    ) => {
        message!($own = $crate::proto::$wire, |$it| $crate::proto::$wire {
            $($written: $write,)* $($name: $it.$field.write(),)* $(..$unwritten)?
        }, |$message, $keep| Ok($own {
            $($read: $value,)* $($field: read!($name, $message.$name, $keep),)* $(..$unread)?
        }));

        #[allow(dead_code, unreachable_pub, clippy::wrong_self_convention)]
        impl $own {
            pub fn to_proto(&self) -> $crate::proto::$wire {
                $crate::convert::Convert::write(self)
            }

            pub fn from_proto(message: $crate::proto::$wire) -> Result<Self, String> {
                $crate::convert::Convert::read(message, None)
            }
        }
    };
}

/// Converts an enum to a `oneof`. A row of `values` has a case, its variant, and the variant's only field. A row of
/// `records` has the name of a case, its message and its variant, and the fields as in [`record`]. `write` and `read`
/// have the arms for the remaining variants and cases.
macro_rules! oneof {
    ($own:ident = $wire:ident values $values:tt
        $(records { $($case:ident { $($name:ident $(as $alias:ident)?),* },)* })?
        write $write:tt read($keep:ident) $read:tt
    ) => {
        oneof!(@ $own $wire $keep $values $write $read $($($case $([$name $($alias)? $name])*)*)?);
    };
    (@ $own:ident $wire:ident $keep:ident { $($value:ident as $holder:ident.$only:tt,)* }
        { $($write:tt)* } { $($read:tt)* }
        $($case:ident $([$name:ident $own_name:ident $($_:ident)?])*)*
    ) => {
        message!($own = $wire, |it| match it {
            $($own::$holder { $only: it } => $wire::$value(it.write()),)*
            $($own::$case { $($own_name),* } => {
                $wire::$case($crate::proto::$case { $($name: $own_name.write()),* })
            })*
            $($write)*
        }, |case, $keep| Ok(match case {
            $($wire::$value(it) => $own::$holder { $only: read!($value, it, $keep) },)*
            $($wire::$case(it) => $own::$case { $($own_name: read!($name, it.$name, $keep)),* },)*
            $($read)*
        }));
    };
}

/// Converts an enum to an enum of protobuf. Values whose names differ follow the semicolon.
macro_rules! choice {
    ($own:ident = pb::$wire:ident { $($same:ident),* $(; $name:ident as $it:ident $of:tt)* }) => {
        convert!($own = i32, |it| match it {
            $($own::$same => $crate::proto::$wire::$same.into(),)*
            $($own::$it $of => $crate::proto::$wire::$name.into(),)*
        }, |number, _| match $crate::proto::$wire::try_from(number) {
            $(Ok($crate::proto::$wire::$same) => Ok($own::$same),)*
            $(Ok($crate::proto::$wire::$name) => Ok($own::$it $of),)*
            _ => Err($crate::convert::UNKNOWN.into()),
        });
    };
}

convert!(bool = bool, |it| *it, |it, _| Ok(it));
convert!(u32 = u32, |it| *it, |it, _| Ok(it));
convert!(u64 = u64, |it| *it, |it, _| Ok(it));
// A number that is not finite is read as 0.
convert!(f64 = f64, |it| *it, |it, _| Ok(if it.is_finite() { it } else { 0.0 }));
convert!(i64 = i64, |it| *it, |it, _| Ok(it));
convert!(String = String, |it| it.clone(), |it, _| Ok(it));
convert!(Arc<str> = String, |it| it.to_string(), |it, _| Ok(it.into()));
convert!(Bytes = Bytes, |it| it.clone(), |it, keep| Ok(keep.map(|keep| keep(&it)).unwrap_or(it)));

/// Like [`convert`] for a container of any `T` that is a `P` in messages.
macro_rules! container {
    ($($own:ty),+ = $wire:ty, |$it:ident| $write:expr, |$field:ident, $keep:ident| $read:expr) => {
        $(impl<P, T: Convert<P>> Convert<$wire> for $own {
            fn write(&self) -> $wire {
                let $it = self;
                $write
            }

            fn read($field: $wire, $keep: Option<Keep<'_>>) -> Result<Self, String> {
                $read
            }
        })+
    };
}

container! { Box<T>, Arc<T> = P, |it| T::write(it), |it, keep| T::read(it, keep).map(Self::new) }
container! {
    Option<T> = Option<P>,
    |it| it.as_ref().map(T::write), |it, keep| it.map(|it| T::read(it, keep)).transpose()
}
container! {
    Vec<T>, Box<[T]>, std::collections::VecDeque<T> = Vec<P>,
    |all| all.iter().map(T::write).collect(),
    |all, keep| all.into_iter().map(|it| T::read(it, keep)).collect()
}
