//! Clients that come once. Each has its own session, name, closure, keys and schedule, which the cluster must forget.

use super::actions::{Action, Input};
use super::workload::function;
use super::{HOUR, HoursSim};
use crate::timetable::schedule_of;
use hustings_core::ids::SessionId;
use hustings_core::messages::{Event, FromClient};
use hustings_core::scheduler::extensions::schedules::ScheduleChange;
use hustings_core::state::command::{Function, FunctionSource, TaskSpec};
use hustings_core::state::schedules::{CatchUp, Overlap};
use hustings_core::task::{Client, DedupKey, Limit, OnDuplicate};
use std::sync::Arc;
use std::time::Duration;

/// Mean time between two clients, and how long each stays.
const VISITS: Duration = Duration::from_hours(1);
const STAY: Duration = Duration::from_mins(4);
const TASKS: usize = 3;
const PREFIX: &str = "visitor";

/// True for the clients that never acknowledge their outcomes.
pub(super) fn forgets(session: SessionId) -> bool {
    session.0 > u128::from(u64::MAX) && session.0.is_multiple_of(4)
}

impl HoursSim {
    pub(super) fn visit(&mut self) {
        self.plan_in_about(VISITS, Action::Visit);
        let Some(leader) = self.serving_leader() else {
            return;
        };
        let session = SessionId(self.new_id().0);
        let name = format!("{PREFIX} {:x}", session.0);
        self.replace_schedule(leader, &name);
        if self.workload.is_closed() {
            return;
        }
        let closure =
            Function::new(function().name.clone(), FunctionSource::Reference(name.clone()));
        let limit = Arc::new(Limit { key: name.as_str().into(), concurrent: 1, per_second: 1_000 });
        let task = |number: usize| {
            let key = DedupKey {
                key: format!("{name} {}", number / 2),
                on_duplicate: OnDuplicate::JoinEqual,
            };
            Arc::new(TaskSpec {
                client: Some(Client::new(name.clone()).into()),
                limit: Some(limit.clone()),
                dedup_key: Some(key.into()),
                reserves_outcome: true,
                retries: 1,
                // The first two have one key, and are equal for every other client.
                payload: vec![b'0'; number * (session.0 % 2) as usize].into(),
                ..TaskSpec::new(self.new_id(), session, closure.to_ref())
            })
        };
        let tasks = (0..TASKS).map(task).collect();
        let submit = FromClient::Submit { functions: vec![Arc::new(closure)], tasks };
        for (after, message) in [(Duration::ZERO, submit), (STAY, FromClient::Closed)] {
            self.tell(leader, after, Input::Asked(Event::FromClient { session, message }));
        }
    }

    /// Removes the schedules of earlier clients, and now and then adds one.
    fn replace_schedule(&mut self, leader: usize, name: &str) {
        let earlier = self.cluster.state().schedules().keys().filter(|it| it.starts_with(PREFIX));
        let mut changes = Vec::from_iter(earlier.cloned().map(ScheduleChange::Remove));
        if !self.workload.is_closed() && self.once_in(4) {
            let wanted = (PREFIX, Ok(HOUR.as_millis() as u64), CatchUp::Once, Overlap::Skip);
            let mut schedule = schedule_of(function().to_ref(), &wanted);
            name.clone_into(&mut schedule.name);
            changes.push(ScheduleChange::Put(schedule, vec![function()]));
        }
        self.change_schedules(leader, changes);
    }
}
