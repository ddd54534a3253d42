//! Selects the tasks of a list.

use crate::proto as pb;
use hustings_core::ids::TaskId;
use hustings_core::task::mapped_function;

/// The request, of which only the filters count. Empty fields select all tasks. For `text_id`, see [`has_part`].
pub type TaskFilter = pb::ListTasksRequest;

pub(crate) fn selects(only: &TaskFilter, task: TaskId, function: &str, key: &str) -> bool {
    let digits = (0..u128::BITS).step_by(4).map(|shift| (task.0 >> shift) as u32 & 0xf);
    let wanted = only.id_suffix.chars().rev().map(|digit| digit.to_digit(16));
    (only.function_name.is_empty() || is_named(function, &only.function_name))
        && (only.key.is_empty() || only.key == key)
        && digits.take(only.id_suffix.len()).map(Some).eq(wanted)
}

/// Selects by the names of the client and of the limit.
pub(crate) fn selects_names(only: &TaskFilter, client: &str, limit_key: &str) -> bool {
    (only.client.is_empty() || only.client == client)
        && (only.limit_key.is_empty() || only.limit_key == limit_key)
}

/// True if `given` is the function's name, with or without its modules. It also names the chunks of its maps.
pub(crate) fn is_named(function: &str, given: &str) -> bool {
    let mut fronts =
        [function, mapped_function(function)].into_iter().filter_map(|it| it.strip_suffix(given));
    fronts.any(|front| front.is_empty() || front.ends_with('.'))
}

/// True if a text id contains `part`, in any case.
pub(crate) fn has_part(text_id: &str, part: &str) -> bool {
    part.is_empty()
        || (!text_id.is_empty() && text_id.to_lowercase().contains(&part.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_fields_that_are_set_must_fit() {
        let selects = |function: &str, key: &str, id_suffix: &str| {
            let (function_name, key, id_suffix) = (function.into(), key.into(), id_suffix.into());
            let only = TaskFilter { function_name, key, id_suffix, ..TaskFilter::default() };
            selects(&only, TaskId(0xabc), "app.mail", "k")
        };
        assert!(selects("", "", "") && selects("mail", "k", "0abc") && selects("", "", "c"));
        assert!(!selects("ail", "", "") && !selects("mail", "K", "") && !selects("", "", "ab"));
        assert!(!selects("", "", "x") && !selects("", "", &format!("{:033x}", 0xabc)));
    }
}
