//! The typed fields of a history row, and how to find them in the text of a row that has none.
//!
//! Programs read these fields, never the `detail` of a row. Rows of earlier releases have only the text.

use crate::proto as pb;
use std::borrow::Cow;

/// Why something happened. The set is open, since a later release or a client may send other words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cause(Cow<'static, str>);

impl Cause {
    // A node heard nothing from the leader for too long.
    pub const SILENCE: Cause = Cause(Cow::Borrowed("silence"));

    // A port refused connections, so its process is gone.
    pub const REFUSED: Cause = Cause(Cow::Borrowed("refused"));

    // Why else a member was lost.
    pub(crate) const LEASE_EXPIRED: Cause = Cause(Cow::Borrowed("lease_expired"));
    pub(crate) const ADDRESS_TAKEN: Cause = Cause(Cow::Borrowed("address_taken"));
    pub(crate) const STARTED_AGAIN: Cause = Cause(Cow::Borrowed("started_again"));
    pub(crate) const REMOVED: Cause = Cause(Cow::Borrowed("removed"));
    pub const RECOVERED: Cause = Cause(Cow::Borrowed("recovered"));

    // Why else a node joins again under a new id.
    pub const ROLLED_BACK: Cause = Cause(Cow::Borrowed("rolled_back"));
    pub const LISTED_ELSEWHERE: Cause = Cause(Cow::Borrowed("listed_elsewhere"));
    pub const CLUSTER_GONE: Cause = Cause(Cow::Borrowed("cluster_gone"));

    // Why a poll was given up.
    pub(crate) const LEADER_HEARD: Cause = Cause(Cow::Borrowed("leader_heard"));
    pub(crate) const YIELDED: Cause = Cause(Cow::Borrowed("yielded"));

    // Why else a vote was refused.
    pub(crate) const STALE_TERM: Cause = Cause(Cow::Borrowed("stale_term"));
    pub(crate) const STALE_LOG: Cause = Cause(Cow::Borrowed("stale_log"));
    pub(crate) const ALREADY_VOTED: Cause = Cause(Cow::Borrowed("already_voted"));

    // The row's score comes from a load that was given, not measured.
    pub(crate) const SYNTHETIC: Cause = Cause(Cow::Borrowed("synthetic"));

    // Why a leader hands over.
    pub(crate) const REQUESTED: Cause = Cause(Cow::Borrowed("requested"));
    pub(crate) const RESIGNED: Cause = Cause(Cow::Borrowed("resigned"));
    pub(crate) const DRAIN: Cause = Cause(Cow::Borrowed("drain"));
    pub(crate) const REMOVAL: Cause = Cause(Cow::Borrowed("removal"));
    pub(crate) const BETTER_VOTER: Cause = Cause(Cow::Borrowed("better_voter"));
    pub(crate) const NO_TAKEOVER: Cause = Cause(Cow::Borrowed("no_takeover"));
    pub(crate) const SICK_DISK: Cause = Cause(Cow::Borrowed("sick_disk"));
    pub(crate) const STUCK_LOOP: Cause = Cause(Cow::Borrowed("stuck_loop"));

    // Why a leader gave way.
    pub(crate) const NO_CALLS: Cause = Cause(Cow::Borrowed("no_calls"));
    pub(crate) const NO_ENTRIES: Cause = Cause(Cow::Borrowed("no_entries"));

    // Which rows were dropped.
    pub const TASKS: Cause = Cause(Cow::Borrowed("tasks"));
    pub const ELECTIONS: Cause = Cause(Cow::Borrowed("elections"));
    // Faults of a node.
    pub const KILLED: Cause = Cause(Cow::Borrowed("killed"));
    pub const MOVED: Cause = Cause(Cow::Borrowed("moved"));
    pub const RESTARTED: Cause = Cause(Cow::Borrowed("restarted"));
    pub const FROZEN: Cause = Cause(Cow::Borrowed("frozen"));
    pub const RESUMED: Cause = Cause(Cow::Borrowed("resumed"));
    pub const SUSPENDED: Cause = Cause(Cow::Borrowed("suspended"));
    pub const CLOCK: Cause = Cause(Cow::Borrowed("clock"));

    // Faults of the network.
    pub(crate) const PARTITIONED: Cause = Cause(Cow::Borrowed("partitioned"));
    pub const HEALED: Cause = Cause(Cow::Borrowed("healed"));
    pub const CUT: Cause = Cause(Cow::Borrowed("cut"));
    pub const DELAYED: Cause = Cause(Cow::Borrowed("delayed"));
    pub const LOSSY: Cause = Cause(Cow::Borrowed("lossy"));
    pub const FIREWALL: Cause = Cause(Cow::Borrowed("firewall"));
    pub const NARROW: Cause = Cause(Cow::Borrowed("narrow"));

    // Faults of a disk.
    pub const DISK_FAILED: Cause = Cause(Cow::Borrowed("disk_failed"));
    pub const DISK_MENDED: Cause = Cause(Cow::Borrowed("disk_mended"));
    pub const POWER_CUT: Cause = Cause(Cow::Borrowed("power_cut"));
    pub const ROT: Cause = Cause(Cow::Borrowed("rot"));
    pub const FULL: Cause = Cause(Cow::Borrowed("full"));
    pub const SYNC_ERROR: Cause = Cause(Cow::Borrowed("sync_error"));
    pub const SLOW_DISK: Cause = Cause(Cow::Borrowed("slow_disk"));
    pub const HUNG_DISK: Cause = Cause(Cow::Borrowed("hung_disk"));
    pub const REFUSED_TO_START: Cause = Cause(Cow::Borrowed("refused_to_start"));

    /// The cause of a failure of storage, from the operating system's words.
    pub fn of_storage_error(text: &str) -> Cause {
        let text = text.to_lowercase();
        let is_full = ["no space", "disk full", "quota"].iter().any(|words| text.contains(words));
        if is_full { Cause::FULL } else { Cause::DISK_FAILED }
    }

    /// Empty if the row has no cause.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The facts of a row that programs read. [`RecordKind`](super::RecordKind) says which are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields {
    pub cause: Cause,
    /// The name of a node or a function, or an address.
    pub name: String,
    /// The names of the nodes on each side of a partition.
    pub groups: Vec<Vec<String>>,
}

/// The texts of rows without typed fields, as in earlier releases and saved tables. They never change.
const RELEASED_TEXTS: &[(&str, Cause)] = &[
    ("silence", Cause::SILENCE),
    ("connection refused", Cause::REFUSED),
    ("its port answers no more", Cause::REFUSED),
    ("its lease ran out", Cause::LEASE_EXPIRED),
    ("its address was taken over", Cause::ADDRESS_TAKEN),
    ("it was started again", Cause::STARTED_AGAIN),
    ("removed", Cause::REMOVED),
    ("the leader is heard again", Cause::LEADER_HEARD),
    ("yields to another candidate", Cause::YIELDED),
    ("asked for", Cause::REQUESTED),
    ("drain", Cause::DRAIN),
    ("resigned", Cause::RESIGNED),
    ("removal", Cause::REMOVAL),
    ("a better voter leads", Cause::BETTER_VOTER),
    ("the first choice did not take over", Cause::NO_TAKEOVER),
    ("the candidate's term is older", Cause::STALE_TERM),
    ("the candidate's log is older", Cause::STALE_LOG),
    ("already voted in this term", Cause::ALREADY_VOTED),
    ("follows a leader", Cause::LEADER_HEARD),
    ("synthetic load", Cause::SYNTHETIC),
];

impl Fields {
    /// Reads the fields from the `detail` of a row of an earlier release or of a saved table, or from a client's note
    /// about a fault. No other code reads `detail`.
    pub fn from_text(kind: &str, detail: &str) -> Fields {
        let known = |text: &str| {
            let found = RELEASED_TEXTS.iter().find(|(released, _)| *released == text);
            found.map(|(_, cause)| cause.clone()).unwrap_or_default()
        };
        let named = |name: &str| Fields { name: name.to_owned(), ..Fields::default() };
        let caused = |cause: Cause| Fields { cause, ..Fields::default() };
        match kind {
            "suspected" | "poll_lost" | "handover_started" | "scored" | "polled" | "campaigned"
            | "became_leader" | "vote_refused" => caused(known(detail)),
            "member_joined" | "stolen" | "copied" => named(detail),
            "events_dropped" => caused(Cause(detail.to_owned().into())),
            "member_lost" | "peer_down" | "peer_up" => {
                let (name, why) = detail.rsplit_once(": ").unwrap_or(("", detail));
                Fields { cause: known(why), ..named(name) }
            }
            "node_started" => named(detail.strip_prefix("page at ").unwrap_or_default()),
            "task_failed" => {
                let ends = [" key=", " on ", ": "].into_iter().filter_map(|mark| detail.find(mark));
                named(&detail[..ends.min().unwrap_or(detail.len())])
            }
            "storage_failed" => caused(Cause::of_storage_error(detail)),
            "fault" => {
                let (words, sides) = detail.split_once(':').unwrap_or((detail, ""));
                let cause = Cause(words.replace(' ', "_").into());
                let sides = sides.split('|').filter(|_| cause == Cause::PARTITIONED);
                let groups = sides.map(|side| side.split_whitespace().map(str::to_owned).collect());
                let groups = groups.filter(|group: &Vec<String>| !group.is_empty()).collect();
                Fields { cause, groups, ..Fields::default() }
            }
            _ => Fields::default(),
        }
    }

    pub fn to_proto(&self) -> pb::RecordFields {
        let group = |names: &Vec<String>| pb::NodeNames { names: names.clone() };
        pb::RecordFields {
            cause: self.cause.as_str().to_owned(),
            name: self.name.clone(),
            groups: self.groups.iter().map(group).collect(),
        }
    }

    /// The fields of a row from a node of any release.
    pub fn of(row: &pb::Record) -> Fields {
        let Some(fields) = &row.fields else { return Fields::from_text(&row.kind, &row.detail) };
        if row.kind == "storage_failed" && fields.cause.is_empty() {
            return Fields::from_text(&row.kind, &row.detail);
        }
        Fields {
            cause: Cause(fields.cause.clone().into()),
            name: fields.name.clone(),
            groups: fields.groups.iter().map(|group| group.names.clone()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_earlier_releases_get_their_fields_from_their_text() {
        let read = |kind, detail| {
            let Fields { cause, name, .. } = Fields::from_text(kind, detail);
            format!("{}/{name}", cause.as_str())
        };
        assert_eq!(read("suspected", "connection refused"), "refused/");
        assert_eq!(read("member_lost", "a: b: its lease ran out"), "lease_expired/a: b");
        assert_eq!(read("task_failed", "resize key=secret on n1: ValueError: no"), "/resize");
        assert_eq!(read("node_started", "page at 127.0.0.1:80"), "/127.0.0.1:80");
        assert_eq!(read("fault", "disk mended"), "disk_mended/");
        assert_eq!(read("poll_lost", "n2 agrees"), "/");
        let groups = Fields::from_text("fault", "partitioned: n1 | n2 n3 |").groups;
        assert_eq!(groups, [vec!["n1"], vec!["n2", "n3"]]);
    }

    #[test]
    fn the_text_of_a_row_with_fields_is_not_read() {
        let fields = Fields { cause: Cause::SILENCE, ..Fields::default() };
        let (kind, detail) = ("suspected".to_owned(), "connection refused".to_owned());
        let row = pb::Record { kind, detail, ..pb::Record::default() };
        assert_eq!(Fields::of(&row).cause, Cause::REFUSED);
        assert_eq!(Fields::of(&pb::Record { fields: Some(fields.to_proto()), ..row }), fields);
    }
}
