//! The tasks that could not use the turn of their client, for example for lack of a GPU, and were passed.
//!
//! They go first when there is room for them. Otherwise a client that only wants GPUs would get them all, since it has
//! always had fewer slots than one that runs other tasks too. Among themselves, the clients of such tasks get equal
//! parts of their expected time.

use super::accounts::{Account, SlotTime};
use super::lines::PRIORITIES;
use crate::ids::TaskId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

/// By urgency, then by the time that the account has got for its claims.
type Position = (u8, SlotTime, Account);

#[derive(Debug, Default)]
struct Claimant {
    tasks: usize,
    time: SlotTime,
}

#[derive(Debug, Default)]
pub(super) struct Claims {
    tasks: BTreeMap<TaskId, Account>,
    /// Kept while the account waits.
    claimants: BTreeMap<Account, Claimant>,
    /// The accounts that have such tasks.
    order: BTreeSet<Position>,
    /// The last of them that has found no node.
    tried: Option<Position>,
    /// For each urgency, the time of the last claim that was met. Nobody starts below it.
    floors: [SlotTime; PRIORITIES],
}

impl Claims {
    pub(super) fn add(&mut self, task: TaskId, account: Account) {
        if self.tasks.insert(task, account).is_some() {
            return;
        }
        let floor = self.floors[usize::from(account.urgency)];
        self.change(account, |it| (it.tasks, it.time) = (it.tasks + 1, it.time.max(floor)));
    }

    pub(super) fn has(&self, task: TaskId) -> bool {
        self.tasks.contains_key(&task)
    }

    /// The task has left the queue. `expected` is the time that it will take, if it has got a node.
    pub(super) fn end(&mut self, task: TaskId, expected: Option<SlotTime>) {
        let Some(account) = self.tasks.remove(&task) else { return };
        let before = self.change(account, |it| {
            (it.tasks, it.time) = (it.tasks - 1, it.time + expected.unwrap_or(0))
        });
        let floor = &mut self.floors[usize::from(account.urgency)];
        match expected {
            Some(_) => *floor = before.max(*floor),
            None => self.forget(account),
        }
    }

    /// Forgets the time of an account, unless it has such tasks.
    pub(super) fn forget(&mut self, account: Account) {
        if self.claimants.get(&account).is_some_and(|it| it.tasks == 0) {
            self.claimants.remove(&account);
        }
    }

    /// The next account to try, unless its priority is below `urgency`.
    pub(super) fn first(&self, urgency: u8) -> Option<Account> {
        let mut rest = self.order.range((self.tried.map_or(Unbounded, Excluded), Unbounded));
        rest.next().map(|it| it.2).filter(|account| account.urgency <= urgency)
    }

    /// The claims of this account cannot be met, so the next ones are tried until [`Claims::unskip`].
    pub(super) fn skip(&mut self, account: Account) {
        self.tried = self.claimants.get(&account).map(|it| (account.urgency, it.time, account));
    }

    pub(super) fn unskip(&mut self) {
        self.tried = None;
    }

    /// Returns the time of the account before the change.
    fn change(&mut self, account: Account, change: impl FnOnce(&mut Claimant)) -> SlotTime {
        let claimant = self.claimants.entry(account).or_default();
        let before = claimant.time;
        self.order.remove(&(account.urgency, before, account));
        change(claimant);
        self.order.extend((claimant.tasks > 0).then_some((
            account.urgency,
            claimant.time,
            account,
        )));
        before
    }
}
