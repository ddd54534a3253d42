//! The views of a cluster's answers: what `--json`, the dashboard and Python show of each protobuf message.
//!
//! A view is a struct whose fields are the keys of its JSON. The type of a field selects its conversion from the
//! message; see [`View`]. Views can also be read from JSON, since a script passes them back to find problems.

use crate::client::messages::{
    self, ClientStatus, ExplainResponse, LimitStatus, LinkFault, MemberStatus, RankedVoter, Record,
    StatusResponse, TaskEvent, TaskInfo, fact,
};
use crate::client::words::{author, node_text, number, task_text};
use bytes::Bytes;
use hustings_core::ids::ClusterId;
use hustings_core::proto as pb;
use hustings_core::record::Fields;
use hustings_core::state::needs::THOUSANDTHS;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// How readers see a message, or a field of one.
pub trait View<Source> {
    fn of(source: &Source) -> Self;
}

/// `None` for an empty text.
pub(crate) type Text = Option<String>;
/// The id of a node or of a task as text; `None` if there is none.
pub(crate) type Id = Option<String>;
/// JSON has null in place of an infinite number.
type Number = Option<f64>;
/// Keeps the order of its entries.
type Object = Map<String, Value>;

macro_rules! conversions {
    ($($source:ty => $view:ty: |$it:ident| $value:expr,)*) => {$(
        impl View<$source> for $view {
            fn of($it: &$source) -> Self {
                $value
            }
        }
    )*};
}

conversions! {
    bool => bool: |it| *it,
    u32 => u32: |it| *it,
    u64 => u64: |it| *it,
    f64 => f64: |it| number(*it),
    f64 => Number: |it| Some(number(*it)),
    String => String: |it| it.clone(),
    String => Text: |it| (!it.is_empty()).then(|| it.clone()),
    u64 => Id: |it| node_text(*it),
    Bytes => Id: |it| task_text(it),
    Vec<pb::WaitingTasks> => Object: |all| {
        all.iter().map(|it| (it.function_name.clone(), json!(it.tasks))).collect()
    },
    Vec<pb::PausedWorkflows> => BTreeMap<String, PausedRuns>: |all| {
        all.iter().map(|it| (it.function_name.clone(), PausedRuns::of(it))).collect()
    },
}

impl<S, V: View<S>> View<Vec<S>> for Vec<V> {
    fn of(source: &Vec<S>) -> Self {
        source.iter().map(V::of).collect()
    }
}

impl<S, V: View<S>> View<Option<S>> for Option<V> {
    fn of(source: &Option<S>) -> Self {
        source.as_ref().map(V::of)
    }
}

/// Defines views. A field without a value is the [`View`] of the source's field of that name. Local variables may
/// follow the source.
macro_rules! views {
    (@value $field:expr) => { $crate::client::json::View::of(&$field) };
    (@value $field:expr, $value:expr) => { $value };
    ($(
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident($it:ident: $source:ty $(, $local:pat = $init:expr)*) {
            $($(#[$key_meta:meta])* $key:ident: $type:ty $(= $value:expr)?,)*
        }
    )*) => {$(
        $(#[$meta])*
        #[derive(Default, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        $visibility struct $name {
            $($(#[$key_meta])* pub $key: $type,)*
        }

        impl $crate::client::json::View<$source> for $name {
            fn of($it: &$source) -> Self {
                $(let $local = $init;)*
                $name { $($key: views!(@value $it.$key $(, $value)?),)* }
            }
        }
    )*};
}
pub(crate) use views;

views! {
    pub struct Event(it: Record, author = author(it), fields = Fields::of(it)) {
        seq: u64, at_us: u64,
        node: Id = author.0,
        node_name: String = author.1.to_owned(),
        kind: String, term: u64, subject: Id, score: f64, rank: u32, task_id: Id, attempt: u32,
        value: f64, detail: String,
        cause: String = fields.cause.as_str().to_owned(),
        name: String = fields.name,
        groups: Vec<Vec<String>> = fields.groups,
        /// The number of similar records that the event stands for.
        count: u64 = 1,
    }

    pub(crate) struct Task(it: TaskInfo) {
        task_id: Id,
        function: String = it.function_name.clone(),
        state: String = it.state().into_str().to_owned(),
        node: Id, attempt: u32, token: u64, key: Text, node_name: Text,
        submitted_at: f64 = seconds(it.submitted_ms),
        finished_at: Option<f64> = (it.finished_ms > 0).then(|| seconds(it.finished_ms)),
        error: Text, waits_for: Text, is_cleanup: bool,
        cached_code: Text = (it.cached_code != 0).then(|| format!("{:016x}", it.cached_code)),
        client: Text, limit_key: Text, text_id: Text,
    }

    pub(crate) struct Explanation(it: ExplainResponse) {
        kind: String, sentence: String,
        facts: Object = it.facts.iter().filter_map(named_fact).collect(),
        history: Vec<Step>, skipped: u32,
    }

    pub(crate) struct Step(it: TaskEvent) {
        at_ms: u64, kind: String, node: Id, node_name: Text, attempt: u32,
    }

    pub struct Status(it: StatusResponse) {
        me: Option<Node>, external_store: Text,
        cluster_id: Text = cluster_text(&it.cluster_id),
        role: String = it.role().into_str().to_owned(),
        term: u64, leader_node: Id, leader_address: Text, leader_ready: bool, score: Number,
        load: Option<Load>, last_log_index: u64, applied_index: u64, members: Vec<Member>,
        voters: u32, voters_reachable: u32,
        counters: Counters = View::of(&it.counters.unwrap_or_default()),
        version: String, feature_level: u32, draining: bool,
        uptime_s: f64 = seconds(it.uptime_ms),
        allow_pickle: bool, allow_faults: bool, faults: Vec<Fault>, clock_rate: Number,
        removed: bool, problem: Text,
        refusals: Refusals = View::of(&it.refusals.unwrap_or_default()),
        steals: Option<Steals>, limits: Vec<Limit>, limited_keys: u64, clients: Vec<ClientUsage>,
        client_count: u64, missing_functions: Object, paused_functions: Object,
        paused_workflows: BTreeMap<String, PausedRuns>, avoided_nodes: Vec<AvoidedNode>,
        evicted_failures: Object, unread_results: u64, departed: Vec<Departed>,
        reach: [Number; 2] = [it.assign_reach, it.steal_reach],
        callback_error: Text,
        idle_s: f64 = seconds(it.idle_ms),
        store: Option<Store>,
        seated: bool = it.is_seated,
        recovery: Option<Recovery>, slow: Vec<SlowPart>, missing_founders: Vec<String>,
        conditions: Vec<Condition>, ranking: Vec<Rank>,
    }

    pub struct Node(it: pb::Member) {
        id: Id, name: String, address: String, slots: u32, x: Number, y: Number, voter: bool,
        pid: u32,
        feature_level: u32 = it.level.max(1),
        labels: Object = it.labels.iter().map(|one| (one.name.clone(), json!(one.value))).collect(),
        resources: Object = it.resources.iter().map(named_amount).collect(),
    }

    pub struct Member(it: MemberStatus) {
        #[serde(flatten)]
        node: Node = View::of(it.member.as_ref().unwrap_or(&pb::Member::default())),
        alive: bool, draining: bool, score: Number, queued: u32, running: u32, missing_copies: u64,
        disk_full: bool = it.is_disk_full,
        store_problem: Text, assignments: u64,
        certificate_expires_at: Option<u64> = Some(it.certificate_expires_s).filter(|s| *s > 0),
        synthetic: bool = it.synthetic || it.load.is_some_and(|load| load.synthetic),
        load: Option<Load>,
    }

    pub struct Departed(it: pb::Member) { id: Id, name: String, x: Number, y: Number, }

    pub struct Load(it: pb::Load) {
        cpu_available: Number, memory_available: Number, uptime_s: Number, synthetic: bool,
    }

    pub struct Counters(it: messages::Counters) {
        accepted: u64, succeeded: u64, failed: u64, cancelled: u64, expired: u64, lost: u64,
        retries: u64, reassigned: u64, steals: u64, copies: u64, copies_first: u64,
        late_completions: u64, duplicates: u64, pending: u64, assigned: u64, delayed: u64,
        blocked: u64,
    }

    pub struct Refusals(it: messages::Refusals) {
        wrong_cluster: u64, wrong_node: u64, strangers: u64,
    }

    pub struct Steals(it: messages::Steals) {
        asked: u64, granted: u64,
        refused: Object = it.refused.iter().map(|r| (r.reason.clone(), json!(r.count))).collect(),
    }

    pub struct Fault(it: LinkFault) {
        source: Id = node_text(it.from_node),
        target: Id = node_text(it.to_node),
        cut: bool,
        drop: Number = View::of(&it.drop_ratio),
        delay_s: Number, jitter_s: Number,
    }

    pub struct Rank(it: RankedVoter) { node: Id, score: Number, caught_up: bool, }

    pub struct Limit(it: LimitStatus, limit = it.limit.clone().unwrap_or_default()) {
        key: String = limit.key,
        concurrent: Option<u32> = Some(limit.concurrent).filter(|most| *most > 0),
        per_second: Number = Some(amount(limit.per_second_thousandths)).filter(|most| *most > 0.0),
        running: u32, tasks: u64,
    }

    pub struct ClientUsage(it: ClientStatus) { name: String, slots: Number, waiting: u64, }

    pub struct Store(it: pb::StoreStatus) {
        values: u64, bytes: u64, limit: u64, lost: u64,
        overfull: bool = it.is_overfull,
    }

    pub struct Recovery(it: pb::Recovery) {
        former_cluster_id: Text = cluster_text(&it.former_cluster_id),
        last_index: u64 = it.last_log_index,
        at: f64 = seconds(it.wall_ms),
    }

    pub struct AvoidedNode(it: pb::AvoidedNode) {
        node: String = it.node_name.clone(),
        function: String = it.function_name.clone(),
        cannot_load: bool, error: String,
    }

    pub struct PausedRuns(it: pb::PausedWorkflows) { tasks: u64, task_id: Id, difference: String, }

    pub struct SlowPart(it: pb::SlowPart) {
        node: Id, name: String, part: String, seconds: Number, text: String,
    }

    pub struct Condition(it: pb::Condition) {
        kind: String, subject: String, text: String, is_severe: bool, task_id: Text,
        node_name: Text,
    }
}

pub fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

fn amount(thousandths: u64) -> f64 {
    thousandths as f64 / THOUSANDTHS as f64
}

fn cluster_text(id: &[u8]) -> Text {
    ClusterId::from_bytes(id).map(|id| id.to_string())
}

fn named_amount(resource: &pb::Resource) -> (String, Value) {
    (resource.name.clone(), json!(amount(resource.thousandths)))
}

fn named_fact(fact: &pb::Fact) -> Option<(String, Value)> {
    let value = match fact.value.as_ref()? {
        fact::Value::Text(text) => json!(text),
        fact::Value::Number(number) => json!(number),
    };
    Some((fact.name.clone(), value))
}

pub fn status(status: &StatusResponse) -> Value {
    json!(Status::of(status))
}

pub fn task(task: &TaskInfo) -> Value {
    json!(Task::of(task))
}

pub fn explanation(explanation: &ExplainResponse) -> Value {
    json!(Explanation::of(explanation))
}
