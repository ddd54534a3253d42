//! The text that a client derived the id of a task from. It is only shown and searched.

use std::sync::Arc;

/// A longer text is cut.
const MAX_TEXT_ID_CHARS: usize = 256;

/// A single pointer, because the record of every finished task has room for one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextId(Arc<String>);

impl TextId {
    /// `None` for an empty text.
    pub fn new(text: &str) -> Option<Self> {
        (!text.is_empty()).then(|| TextId(Arc::new(text.chars().take(MAX_TEXT_ID_CHARS).collect())))
    }

    /// Empty without an id.
    pub fn text(id: Option<&Self>) -> &str {
        id.map_or("", |id| &id.0)
    }
}

convert!(Option<TextId> = String, |it| TextId::text(it.as_ref()).to_owned(), |it, _| {
    Ok(TextId::new(&it))
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::TaskId;
    use crate::proto as pb;
    use crate::state::active::fingerprint;
    use crate::task::{TaskSpec, id_bytes};

    fn submitted(call_digest: &'static [u8], text_id: &str) -> Arc<TaskSpec> {
        let plain = TaskSpec::new(TaskId(1), Default::default(), Default::default()).to_proto();
        let (task_id, call_digest) = (id_bytes([7; 16]), call_digest.into());
        let sent = pb::TaskSpec { task_id, call_digest, text_id: text_id.into(), ..plain };
        Arc::new(TaskSpec::from_submission(sent).unwrap())
    }

    #[test]
    fn the_text_is_no_part_of_the_call() {
        for digest in [&[3; 16][..], &[]] {
            let (without, with) = (submitted(digest, ""), submitted(digest, "invoice"));
            assert_eq!(fingerprint(&with), fingerprint(&without));
            assert_eq!(with.to_proto().text_id, "invoice");
        }
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let spec = submitted(&[], &"é".repeat(MAX_TEXT_ID_CHARS + 1));
        assert_eq!(TextId::text(spec.text_id()), "é".repeat(MAX_TEXT_ID_CHARS));
    }
}
