//! Checks a client's change to a schedule, and turns it into commands.

use super::calendar::Plan;
use super::schedules::ScheduleChange;
use super::shared_machine::fit_to_nodes;
use crate::MonotonicTime;
use crate::ids::FunctionHash;
use crate::messages::Refusal;
use crate::scheduler::Scheduler;
use crate::scheduler::nodes::check_timeout;
use crate::scheduler::queue::without_unused_code;
use crate::state::ClusterState;
use crate::state::command::{Command, Function, FunctionRef, TaskSpec};
use crate::state::schedules::{Fire, MAX_SCHEDULES, Pace, Schedule};
use std::sync::Arc;

impl Scheduler {
    /// The commands for a change that a client asked for, or an error text.
    pub fn change_schedule(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        change: ScheduleChange,
    ) -> Result<Vec<Command>, String> {
        let find = |name: &str| {
            state.schedules().get(name).ok_or_else(|| {
                let known = state.schedules().keys().map(String::as_str);
                format!("no schedule {name:?}{}", crate::config::did_you_mean(name, known))
            })
        };
        let first_due =
            |pace: &Pace| self.extensions.schedules.first_due(now, &self.log_clock, pace);
        match change {
            ScheduleChange::Put(schedule, functions) => {
                schedule.check()?;
                Plan::new(&schedule.pace, self.extensions.schedules.time_zones)?;
                check_timeout(self.limits.get(), &schedule.task)
                    .map_err(|_| "its timeout is over limits.longest_timeout_s")?;
                if schedule.task.blobs().any(|blob| state.lacks(blob)) {
                    return Err("its large arguments are not stored; make the call again".into());
                }
                let known = state.schedules().get(&schedule.name);
                if known.is_some_and(|known| known.schedule.declared_ms > 0) {
                    let name = &schedule.name;
                    return Err(format!(
                        "schedule {name:?} is declared by the nodes' own code; change it there, or give name="
                    ));
                }
                if known.is_none() && state.schedules().len() >= MAX_SCHEDULES {
                    return Err(format!("there are {MAX_SCHEDULES} schedules; remove some first"));
                }
                let due_ms = first_due(&schedule.pace).ok_or("cron: that time never comes")?;
                let (mut commands, hash) = self.bring(now, state, &functions, &schedule.task)?;
                let function = FunctionRef { hash, ..(*schedule.task.function).clone() };
                let task =
                    Arc::new(TaskSpec { function: function.into(), ..(*schedule.task).clone() });
                let task = self.with_rules(state, task);
                let task = fit_to_nodes(state, self.limits.get(), without_unused_code(state, task));
                let schedule = Arc::new(Schedule { task, ..schedule });
                commands.push(Command::PutSchedule { schedule, due_ms });
                Ok(commands)
            }
            ScheduleChange::Remove(name) => {
                find(&name)?;
                Ok(vec![Command::DropSchedule { name }])
            }
            ScheduleChange::Pause(name, paused) => {
                let due_ms = first_due(&find(&name)?.schedule.pace).unwrap_or(u64::MAX);
                Ok(vec![Command::PauseSchedule { name, paused, due_ms }])
            }
            ScheduleChange::Run(name, task) => {
                find(&name)?;
                let by_hand = Some(task);
                let scheduled_for_ms = self.extensions.schedules.wall_now(now, &self.log_clock);
                let fire =
                    Fire { name, due_ms: 0, next_ms: 0, run: true, by_hand, scheduled_for_ms };
                Ok(vec![Command::FireSchedule(fire)])
            }
        }
    }

    /// Registers the function of a schedule, and returns how its runs refer to it.
    fn bring(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        functions: &[Arc<Function>],
        task: &TaskSpec,
    ) -> Result<(Vec<Command>, FunctionHash), String> {
        let brought = self.brought(state, functions);
        let hash = self.bind(state, &brought, &task.function);
        let hash = hash.ok_or_else(|| match self.unknown_function(now, state, &task.function) {
            Refusal::UnknownFunction { name, hint } => {
                format!("no node knows a function {name:?}{hint}")
            }
            other => format!("function {:?}: {other:?}", task.function.name),
        })?;
        let kept = brought.into_iter().filter(|(known, _)| *known == hash);
        Ok((kept.map(|(_, function)| self.functions.register(function)).collect(), hash))
    }
}
