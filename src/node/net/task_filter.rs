//! Selects the tasks of a list.

use crate::proto as pb;
use hustings_core::ids::TaskId;
use hustings_core::task::mapped_function;

/// Empty fields select all tasks.
#[derive(Clone, Debug, Default)]
pub struct TaskFilter {
    pub function: String,
    pub key: String,
    /// The last hexadecimal digits of the id, in lower case.
    pub id_suffix: String,
    pub client: String,
    pub limit_key: String,
    /// See [`has_part`].
    pub text_id: String,
}

impl TaskFilter {
    pub(crate) fn of(request: &pb::ListTasksRequest) -> Self {
        let (function, key) = (request.function_name.clone(), request.key.clone());
        let (client, limit_key) = (request.client.clone(), request.limit_key.clone());
        let (id_suffix, text_id) = (request.id_suffix.clone(), request.text_id.clone());
        TaskFilter { function, key, id_suffix, client, limit_key, text_id }
    }

    pub(crate) fn request(&self) -> pb::ListTasksRequest {
        let TaskFilter { function: function_name, key, id_suffix, client, limit_key, text_id } =
            self.clone();
        pb::ListTasksRequest {
            function_name,
            key,
            id_suffix,
            client,
            limit_key,
            text_id,
            ..Default::default()
        }
    }

    pub(crate) fn selects(&self, task: TaskId, function: &str, key: &str) -> bool {
        let digits = (0..u128::BITS).step_by(4).map(|shift| (task.0 >> shift) as u32 & 0xf);
        let wanted = self.id_suffix.chars().rev().map(|digit| digit.to_digit(16));
        (self.function.is_empty() || is_named(function, &self.function))
            && (self.key.is_empty() || self.key == key)
            && digits.take(self.id_suffix.len()).map(Some).eq(wanted)
    }

    /// Selects by the names of the client and of the limit.
    pub(crate) fn selects_names(&self, client: &str, limit_key: &str) -> bool {
        (self.client.is_empty() || self.client == client)
            && (self.limit_key.is_empty() || self.limit_key == limit_key)
    }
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
            let (function, key, id_suffix) = (function.into(), key.into(), id_suffix.into());
            TaskFilter { function, key, id_suffix, ..TaskFilter::default() }.selects(
                TaskId(0xabc),
                "app.mail",
                "k",
            )
        };
        assert!(selects("", "", "") && selects("mail", "k", "0abc") && selects("", "", "c"));
        assert!(!selects("ail", "", "") && !selects("mail", "K", "") && !selects("", "", "ab"));
        assert!(!selects("", "", "x") && !selects("", "", &format!("{:033x}", 0xabc)));
    }
}
