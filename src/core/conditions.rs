//! Conditions: what will soon end or reach its limit, and work that has stopped.
//!
//! Each node finds its own, and the leader also those of the cluster. The problems of the status, the warnings in the
//! log and the metric `hustings_problem` all show this one list.

use crate::ids::TaskId;
pub use crate::proto::Condition;

/// A limit is reported from this share on.
const NEAR_PERCENT: u128 = 80;
/// Conditions of one kind that one list has; the worst come first.
pub const MAX_ALIKE: usize = 10;
/// Bytes of each text of a condition that another node has sent.
const MAX_TEXT_BYTES: usize = 2_048;

/// The kinds of this release. Messages have their names, so that those of later releases are shown too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Kind {
    Authority,
    Certificate,
    ClientCertificate,
    Code,
    DiskHung,
    DiskSpace,
    GaveWay,
    Limit,
    Link,
    LostWorker,
    Schedule,
    ScoreSettings,
    Token,
}

impl Condition {
    /// `text` begins with a word of its own, and ends with the remedy.
    pub fn new(kind: Kind, subject: &str, is_severe: bool, text: String) -> Self {
        let (kind, subject) = (kind.into_str().to_owned(), subject.to_owned());
        Condition { kind, subject, text, is_severe, ..Condition::default() }
    }

    pub fn is(&self, kind: Kind) -> bool {
        self.kind == kind.into_str()
    }

    pub(crate) fn of_task(self, task: TaskId) -> Self {
        Condition { task_id: task.to_string(), ..self }
    }

    fn bounded(mut self) -> Self {
        for text in [&mut self.kind, &mut self.subject, &mut self.text, &mut self.task_id] {
            text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        }
        self
    }
}

convert!(Condition = Condition, |it| it.clone(), |it, _| Ok(it.bounded()));

/// How much is used of a limit that fails or refuses work.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// The setting, or a word for a fixed limit.
    pub limit: &'static str,
    /// What is counted, in the plural.
    pub unit: &'static str,
    pub used: u64,
    /// 0: there is no limit.
    pub most: u64,
    pub remedy: &'static str,
}

impl Usage {
    pub(crate) fn is_near(&self) -> bool {
        self.most > 0 && u128::from(self.used) * 100 >= u128::from(self.most) * NEAR_PERCENT
    }

    /// `holder` is "the cluster", for example.
    pub fn condition(&self, holder: &str) -> Option<Condition> {
        let Usage { limit, unit, used, most, remedy } = *self;
        self.is_near().then(|| {
            let setting = if limit.contains('.') { format!(" ({limit})") } else { String::new() };
            let text = format!("{holder} has {used} of at most {most} {unit}{setting}; {remedy}");
            Condition::new(Kind::Limit, limit, used >= most, text)
        })
    }
}

/// Puts the severe conditions first, and keeps [`MAX_ALIKE`] of each kind, one for each subject and node.
pub fn worst(mut all: Vec<Condition>) -> Vec<Condition> {
    all.sort_by_key(|it| !it.is_severe);
    let mut kept: Vec<Condition> = Vec::new();
    for one in all {
        let alike = || kept.iter().filter(|it| it.kind == one.kind);
        // Several nodes report the same authority or client.
        let is_known = alike().any(|it| {
            it.subject == one.subject && (it.node_name == one.node_name || it.text == one.text)
        });
        if !is_known && alike().count() < MAX_ALIKE {
            kept.push(one);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_reported_from_four_fifths_and_is_severe_when_it_is_reached() {
        let severity = |used, most| {
            let usage = Usage { limit: "limits.members", unit: "members", used, most, remedy: "" };
            usage.condition("the cluster").map(|it| it.is_severe)
        };
        assert_eq!([severity(79, 100), severity(1, 0), severity(0, 1)], [None; 3]);
        assert_eq!([severity(80, 100), severity(u64::MAX - 1, u64::MAX)], [Some(false); 2]);
        assert_eq!([severity(100, 100), severity(101, 100)], [Some(true); 2]);
    }

    #[test]
    fn many_conditions_of_one_kind_hide_neither_a_severe_one_nor_another_kind() {
        let of = |kind, node: usize, is_severe, text: String| Condition {
            node_name: node.to_string(),
            ..Condition::new(kind, "", is_severe, text)
        };
        let certificates = (0..50).map(|n| of(Kind::Certificate, n, n == 49, n.to_string()));
        let authority = (0..50).map(|n| of(Kind::Authority, n, false, "the same".into()));
        let kept = worst(certificates.chain(authority).collect());
        assert_eq!((kept.len(), &*kept[0].text), (MAX_ALIKE + 1, "49"));
        assert!(kept[MAX_ALIKE].is(Kind::Authority));
    }
}
