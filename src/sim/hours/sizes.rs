//! Counts the entries of all collections in a value. It reads the value's `Debug` text, which has a new field without
//! anybody's doing.

use std::collections::BTreeMap;
use std::fmt::Debug;

/// Entries by the path of fields that leads to a collection. Collections within a collection are added up.
pub(super) type Sizes = BTreeMap<String, u64>;

/// A bracket that is open.
struct Frame {
    /// Its path is the first so many bytes of the present one.
    path: usize,
    kind: Kind,
    /// The commas so far.
    commas: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Struct,
    Tuple,
    Collection,
}

pub(super) fn measure(name: &str, value: &impl Debug, sizes: &mut Sizes) {
    let (text, mut path) = (format!("{value:?}"), name.to_owned());
    let (mut open, mut characters) = (Vec::<Frame>::new(), text.char_indices());
    while let Some((at, character)) = characters.next() {
        let before = &text[..at];
        match character {
            '"' => skip_string(&mut characters),
            '(' | '[' | '{' => {
                // The brace of a struct follows its name; that of a map follows a colon, a comma or a bracket.
                let is_named = before.strip_suffix(' ').is_some_and(|it| it.ends_with(is_in_name));
                let kind = match character {
                    '(' => Kind::Tuple,
                    '{' if is_named => Kind::Struct,
                    _ => Kind::Collection,
                };
                open.push(Frame { path: path.len(), kind, commas: 0 });
                path.push_str(if kind == Kind::Collection { "[]" } else { "" });
            }
            ':' => {
                if let Some(frame) = open.last().filter(|frame| frame.kind == Kind::Struct) {
                    path.truncate(frame.path);
                    path.push('.');
                    path.push_str(&before[before.trim_end_matches(is_in_name).len()..]);
                }
            }
            ',' => {
                let Some(frame) = open.last_mut() else { continue };
                frame.commas += 1;
                if frame.kind == Kind::Tuple {
                    path.truncate(frame.path);
                    path.push_str(&format!(".{}", frame.commas));
                }
            }
            ')' | ']' | '}' => {
                let Some(frame) = open.pop() else { continue };
                path.truncate(frame.path);
                if frame.kind == Kind::Collection {
                    let entries = frame.commas + u64::from(!before.ends_with(['[', '{']));
                    *sizes.entry(path.clone()).or_default() += entries;
                }
            }
            _ => {}
        }
    }
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn skip_string(characters: &mut impl Iterator<Item = (usize, char)>) {
    while let Some((_, character)) = characters.next().filter(|(_, it)| *it != '"') {
        if character == '\\' {
            characters.next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_collection_is_counted_under_its_path() {
        #[derive(Debug)]
        #[expect(dead_code, reason = "only its text is read")]
        struct Part {
            texts: Vec<&'static str>,
            pair: (Option<BTreeSet<u8>>, Vec<u8>),
        }
        let part = |texts| Part { texts, pair: (Some([1, 2].into()), Vec::new()) };
        let parts = BTreeMap::from([(1, part(vec!["a, [b", "\"}: \\"])), (2, part(vec![""]))]);
        let mut sizes = Sizes::new();
        measure("all", &parts, &mut sizes);
        let expected = [("all", 2), ("all[].pair", 4), ("all[].pair.1", 0), ("all[].texts", 3)];
        assert_eq!(sizes, expected.map(|(path, size)| (path.to_owned(), size)).into());
    }
}
