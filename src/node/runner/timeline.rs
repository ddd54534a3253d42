//! The attempts that the runners of a node have ended last, for the page.

use super::pool_state::RunnerId;
use super::slot::Job;
use hustings_core::MonotonicTime;
use hustings_core::ids::TaskId;
use hustings_core::proto::TimelineSpan;
use hustings_core::task::{FunctionRef, Report, Retry, id_bytes};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

const MAX_SPANS: usize = 1_000;
/// Older spans are not reported.
const WINDOW: Duration = Duration::from_mins(1);
/// Attempts share a span of at most this length, unless their runner was idle for `GAP`.
const MERGED: Duration = Duration::from_secs(1);
const GAP: Duration = Duration::from_millis(50);
/// Spans that are searched for the last one of a runner.
const SEARCHED: usize = 64;

#[derive(Default)]
pub(super) struct Timeline(VecDeque<Span>);

struct Span {
    runner: RunnerId,
    task: TaskId,
    function: Arc<FunctionRef>,
    began: MonotonicTime,
    ended: MonotonicTime,
    count: u32,
    has_failed: bool,
}

impl Timeline {
    pub(super) fn add(
        &mut self,
        runner: RunnerId,
        job: &Job,
        report: &Report,
        (began, ended): (MonotonicTime, MonotonicTime),
    ) {
        let (task, function) = (job.assignment.spec.id, &job.assignment.spec.function);
        let has_failed = match report {
            Report::Value(_) => false,
            Report::Failure(failure) => failure.retry != Retry::Suspended,
            _ => true,
        };
        if let Some(last) =
            self.0.iter_mut().rev().take(SEARCHED).find(|span| span.runner == runner)
            && (&last.function, last.has_failed) == (function, has_failed)
            && ended.since(last.began) < MERGED
            && began.since(last.ended) < GAP
        {
            (last.task, last.ended, last.count) = (task, ended, last.count + 1);
            return;
        }
        if self.0.len() == MAX_SPANS {
            self.0.pop_front();
        }
        self.0.push_back(Span {
            runner,
            task,
            function: function.clone(),
            began,
            ended,
            count: 1,
            has_failed,
        });
    }

    pub(super) fn spans(&self, now: MonotonicTime) -> Vec<TimelineSpan> {
        let recent = self.0.iter().filter(|span| now.since(span.ended) < WINDOW);
        let spans = recent.map(|span| TimelineSpan {
            runner: span.runner,
            task_id: id_bytes(span.task.to_bytes()),
            function_name: span.function.name.clone(),
            began_ago_ms: now.since(span.began).as_millis() as u64,
            ended_ago_ms: now.since(span.ended).as_millis() as u64,
            count: span.count,
            has_failed: span.has_failed,
        });
        spans.collect()
    }
}
