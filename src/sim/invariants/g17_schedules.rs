//! G17: every due run of a schedule is created once, by the rules of `catch_up` and `overlap`. The due times are
//! computed here again, by plain arithmetic: neither the schedule's stored next time nor the cron library is trusted.

use super::Broken::{self, AgainstRule, CreatedTwice, Forgotten};
use super::{Fact, LogEntry, Promise};
use hustings_core::engine::ENTRIES_IN_FLIGHT;
use hustings_core::ids::{LogIndex, SessionId, TaskId, Term};
use hustings_core::messages::Change;
use hustings_core::state::command::Command;
use hustings_core::state::schedules::{CatchUp, Fire, Overlap, Pace, Schedule};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// How much earlier than its entry the leader may have decided about a run: the entry may wait for a quorum.
const LAG_MS: u64 = 5_000;
/// How far a wall clock that was just read may be beside the one in the entry.
const SKEW_MS: u64 = 50;
/// `catch_up="never"` drops runs that are later than this.
const GRACE_MS: u64 = 60_000;
/// A run that is later than this although a leader was there is forgotten.
const PATIENCE_MS: u64 = 5_000;
/// The same by the wall clock, which is read once a minute.
const WALL_PATIENCE_MS: u64 = 65_000;

const MINUTE: u64 = 60_000;

/// Due times, and what became of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// Times that were due.
    pub due: u64,
    pub created: u64,
    /// Runs that a rule left out, and times that one run made up for together.
    pub left_out: u64,
}

struct Line {
    schedule: Arc<Schedule>,
    /// Milliseconds between two due times; `None`: a pattern that this file cannot compute.
    step: Option<u64>,
    due_ms: u64,
    paused: bool,
    last: Option<TaskId>,
    /// When the last run ended, by the clock of the log.
    ended_ms: u64,
}

/// The schedules in the log.
#[derive(Default)]
pub(crate) struct Schedules {
    read: LogIndex,
    log_ms: u64,
    wall_ms: u64,
    lines: BTreeMap<String, Line>,
    /// Runs that have not ended.
    busy: BTreeSet<TaskId>,
    /// How long the commands of an entry may have waited in the leader, by the time of that entry.
    long_waits: BTreeMap<u64, u64>,
    queueing_since: BTreeMap<Term, u64>,
    pub runs: Runs,
}

/// The first due time of a simple cron pattern in UTC, counted from midnight, and the time between two.
fn steps(pattern: &str) -> Option<(u64, u64)> {
    let fields: Vec<&str> = pattern.split(' ').collect();
    let &[minute, hour, "*", "*", "*"] = &fields[..] else { return None };
    let number = |text: &str| text.parse::<u64>().ok();
    match (minute, hour) {
        ("*", "*") => Some((0, MINUTE)),
        (_, "*") => match minute.strip_prefix("*/") {
            Some(every) => Some((0, number(every).filter(|n| 60 % n == 0)? * MINUTE)),
            None => Some((number(minute)? * MINUTE, 60 * MINUTE)),
        },
        _ => Some(((number(hour)? * 60 + number(minute)?) * MINUTE, 24 * 60 * MINUTE)),
    }
}

impl Line {
    fn new(schedule: &Arc<Schedule>, due_ms: u64) -> Self {
        let step = match &schedule.pace {
            Pace::Every(every) => Some(*every),
            Pace::Cron { pattern, .. } => steps(pattern).map(|(_, step)| step),
        };
        Line { schedule: schedule.clone(), step, due_ms, paused: false, last: None, ended_ms: 0 }
    }

    /// The first run of a new or resumed schedule must be the next one.
    fn check_start(&self, now_ms: u64) -> Option<(Broken, String)> {
        let step = self.step?;
        let on_time = match &self.schedule.pace {
            Pace::Every(_) => true,
            Pace::Cron { pattern, .. } => {
                let first = steps(pattern)?.0;
                self.due_ms % step == first % step
            }
        };
        let next = now_ms.saturating_sub(LAG_MS)..=now_ms + SKEW_MS + step;
        (!on_time || !next.contains(&self.due_ms))
            .then(|| (Forgotten, format!("begins at {}, and it is {now_ms}", self.due_ms)))
    }

    /// Checks the decision about one due time. `now_ms`: the clock of the schedule.
    fn check(&self, fire: &Fire, now_ms: u64, lag_ms: u64) -> Option<(Broken, String)> {
        let (due, next, step) = (fire.due_ms, fire.next_ms, self.step?);
        let told = |text: &str| format!("{text}: due {due}, next {next}, now {now_ms}");
        if due > now_ms + SKEW_MS {
            return Some((CreatedTwice, told("runs before it is due")));
        }
        if next <= due {
            return Some((CreatedTwice, told("stays due")));
        }
        if (next - due) % step != 0 || next > now_ms + SKEW_MS + step {
            return Some((Forgotten, told("leaves out what is not due yet")));
        }
        let late = now_ms.saturating_sub(next - step);
        let catch_up = self.schedule.catch_up;
        if catch_up == CatchUp::All && next != due + step {
            return Some((Forgotten, told("leaves out a missed run")));
        }
        if catch_up != CatchUp::All && next + lag_ms < now_ms {
            return Some((AgainstRule, told("makes up for missed runs one by one")));
        }
        match (catch_up, fire.run) {
            (CatchUp::Never, true) if late > GRACE_MS + lag_ms => {
                Some((AgainstRule, told("makes up for a run that nobody wants")))
            }
            (CatchUp::Never, false) if late + SKEW_MS > GRACE_MS => None,
            (_, false) => Some((Forgotten, told("leaves out a due run"))),
            (_, true) => None,
        }
    }
}

/// What one entry creates and ends.
struct News {
    created: BTreeMap<String, VecDeque<TaskId>>,
    ended: BTreeSet<TaskId>,
}

impl Schedules {
    /// Reads the next entry of the log.
    pub(crate) fn read(&mut self, entry: &LogEntry<'_>) -> Vec<(Broken, String)> {
        if entry.index != self.read + 1 {
            // A snapshot hid entries. What is declared again is watched again.
            self.lines.clear();
            self.busy.clear();
        }
        self.read = entry.index;
        self.log_ms = self.log_ms.max(entry.batch.at_ms);
        self.wall_ms = entry.wall_ms;
        let mut news = self.news(entry.changes);
        let mut flaws = Vec::new();
        for command in &entry.batch.commands {
            let (name, flaw) = match command {
                Command::PutSchedule { schedule, due_ms } => {
                    (&schedule.name, self.put(schedule, *due_ms))
                }
                Command::DropSchedule { name } => (name, self.lines.remove(name).and(None)),
                Command::PauseSchedule { name, paused, due_ms } => {
                    (name, self.pause(name, *paused, *due_ms))
                }
                Command::FireSchedule(fire) => (&fire.name, self.fire(fire, &mut news)),
                _ => continue,
            };
            flaws.extend(flaw.map(|(flaw, text)| (flaw, format!("schedule {name:?} {text}"))));
        }
        for (name, task) in
            news.created.iter().flat_map(|(n, tasks)| tasks.iter().map(move |t| (n, t)))
        {
            flaws
                .push((CreatedTwice, format!("schedule {name:?} runs as {task}, and none is due")));
        }
        for task in &news.ended {
            if self.busy.remove(task) {
                let lines = self.lines.values_mut().filter(|line| line.last == Some(*task));
                lines.for_each(|line| line.ended_ms = self.log_ms);
            }
        }
        flaws
    }

    /// A leader has proposed at `at_ms`. While it has the most entries in flight, its commands wait in a queue, even
    /// through a freeze. So the runs of this entry were decided at some time since that began.
    pub(crate) fn note_proposal(&mut self, term: Term, at_ms: u64, in_flight: usize) {
        let since_ms = self.queueing_since.remove(&term).unwrap_or(at_ms);
        if since_ms + LAG_MS < at_ms {
            self.long_waits.insert(at_ms, at_ms - since_ms);
        }
        if in_flight >= ENTRIES_IN_FLIGHT {
            self.queueing_since.insert(term, since_ms);
        }
    }

    /// A leader has been there for a while: nothing may be due for long.
    pub(crate) fn be_steady(&self, log_ms: u64, wall_ms: u64) -> Option<(Broken, String)> {
        let late = |(name, line): (&String, &Line)| {
            let (now_ms, patience_ms) = match is_cron(&line.schedule) {
                true => (wall_ms, WALL_PATIENCE_MS),
                false => (log_ms, PATIENCE_MS),
            };
            // With `catch_up="all"`, a missed run waits for the one before.
            let is_held = line.schedule.catch_up == CatchUp::All
                && line.schedule.overlap != Overlap::Allow
                && (line.last.is_some_and(|task| self.busy.contains(&task))
                    || log_ms < line.ended_ms + PATIENCE_MS);
            (!line.paused && !is_held && line.due_ms + patience_ms < now_ms).then(|| {
                (Forgotten, format!("schedule {name:?} was due {}, now {now_ms}", line.due_ms))
            })
        };
        self.lines.iter().find_map(late)
    }

    fn news(&self, changes: &[Change]) -> News {
        let mut news = News { created: BTreeMap::new(), ended: BTreeSet::new() };
        for change in changes {
            match change {
                Change::Submitted { spec }
                    if spec.session == SessionId::default() && !spec.is_cleanup() =>
                {
                    let mine = |line: &&Line| {
                        let task = &line.schedule.task;
                        task.payload == spec.payload && task.function.name == spec.function.name
                    };
                    let line = self.lines.values().find(mine);
                    let name = line.map_or_else(String::new, |line| line.schedule.name.clone());
                    news.created.entry(name).or_default().push_back(spec.id);
                }
                Change::Finished { finished, .. } => {
                    news.ended.insert(finished.task);
                }
                _ => {}
            }
        }
        news
    }

    fn now_ms(&self, schedule: &Schedule) -> u64 {
        if is_cron(schedule) { self.wall_ms } else { self.log_ms }
    }

    fn put(&mut self, schedule: &Arc<Schedule>, due_ms: u64) -> Option<(Broken, String)> {
        let now_ms = self.now_ms(schedule);
        if let Some(line) = self.lines.get_mut(&schedule.name)
            && line.schedule.pace == schedule.pace
        {
            line.schedule = schedule.clone();
            return None;
        }
        let line = Line::new(schedule, due_ms);
        let flaw = line.check_start(now_ms);
        self.lines.insert(schedule.name.clone(), line);
        flaw
    }

    fn pause(&mut self, name: &str, paused: bool, due_ms: u64) -> Option<(Broken, String)> {
        let now_ms = self.lines.get(name).map(|line| self.now_ms(&line.schedule))?;
        let line = self.lines.get_mut(name).filter(|line| line.paused != paused)?;
        line.paused = paused;
        if paused {
            return None;
        }
        line.due_ms = due_ms;
        line.check_start(now_ms)
    }

    fn fire(&mut self, fire: &Fire, news: &mut News) -> Option<(Broken, String)> {
        let now_ms = self.lines.get(&fire.name).map(|line| self.now_ms(&line.schedule))?;
        let line = self.lines.get_mut(&fire.name)?;
        let by_hand = fire.by_hand.is_some();
        // What another leader has decided already must change nothing. If it does, the run is left over in `news`.
        if !by_hand && (line.paused || line.due_ms != fire.due_ms) {
            return None;
        }
        let lag_ms = self.long_waits.get(&self.log_ms).copied().unwrap_or(LAG_MS);
        let flaw = if by_hand { None } else { line.check(fire, now_ms, lag_ms) };
        let last = line.last.filter(|task| self.busy.contains(task));
        let ends = last.is_some_and(|task| news.ended.contains(&task));
        let skips = last.is_some() && line.schedule.overlap == Overlap::Skip && !by_hand;
        let may = fire.run && (!skips || ends) && (!by_hand || line.last != fire.by_hand);
        let task = news.created.get_mut(&fire.name).filter(|_| may).and_then(VecDeque::pop_front);
        if !by_hand {
            let times = (fire.next_ms.saturating_sub(fire.due_ms)) / line.step.unwrap_or(u64::MAX);
            line.due_ms = fire.next_ms;
            self.runs.due += times.max(1);
            self.runs.left_out += times.max(1) - u64::from(task.is_some());
        }
        let Some(task) = task else {
            let must = may && !skips && !by_hand;
            let missing = || (Forgotten, format!("was due {}: no run", fire.due_ms));
            return flaw.or_else(|| must.then(missing));
        };
        self.runs.created += 1;
        (line.last, _) = (Some(task), self.busy.insert(task));
        let beside = last.is_some() && !ends && line.schedule.overlap == Overlap::Replace;
        flaw.or_else(|| beside.then(|| (AgainstRule, "replaces no run, and one is there".into())))
    }
}

fn is_cron(schedule: &Schedule) -> bool {
    matches!(schedule.pace, Pace::Cron { .. })
}

impl Promise for Schedules {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        let Fact::Steady { log_ms, wall_ms } = *fact else { return None };
        self.be_steady(log_ms, wall_ms).map(|(_, text)| text)
    }

    fn read(&mut self, entry: &LogEntry<'_>) -> Option<String> {
        Schedules::read(self, entry).into_iter().next().map(|(_, text)| text)
    }
}
