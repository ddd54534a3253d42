//! Shares the slots' time among the clients that have waiting tasks. Each priority has its own accounts.
//!
//! The next task is one of the client with the lowest *level*: the time for which its attempts have had slots, and a
//! deposit for each attempt that it holds. The time makes the shares equal in the long run, whatever the tasks take.
//! The deposit keeps one client from taking all slots that become free at once.
//!
//! Nobody saves up credit. A client that begins to wait starts level with the others, as in start-time fair queueing
//! (Goyal, Vin and Cheng, SIGCOMM 1996). Clients that cannot use their turn, for example because they wait for a GPU,
//! move up together behind the one that can. When nobody waits, all is forgotten.
//!
//! A client without waiting tasks pays for one slot at most. So it does not come back with a large debt, and yet cannot
//! keep a slot by submitting one long task after the other.

use super::lines::PRIORITIES;
use crate::MonotonicTime;
use std::collections::{BTreeMap, BTreeSet};

/// The weight of one slot. Calls that share a slot have a part of it.
pub(crate) const SLOT: i64 = 1 << 17;

/// A weight times microseconds.
pub(crate) type SlotTime = i128;

/// A client within one priority. Higher priorities sort first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Account {
    /// 9 minus the priority.
    pub urgency: u8,
    pub client: u64,
}

/// A change of what an account holds on a node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Charge {
    /// The weight of the attempts that run.
    pub running: i64,
    pub deposit: SlotTime,
    /// Time that the leader has not seen as running.
    pub used: SlotTime,
}

/// The position of a waiting account: by urgency, level, and the beginning of its wait.
type Position = (u8, SlotTime, u64, Account);

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Standing {
    /// No task waits.
    #[default]
    Holding,
    /// It has no tasks, and is kept until the others have used as much.
    Owing(SlotTime),
    /// In `order` at this level. Since then the level can only have risen.
    Waiting(SlotTime),
    /// Its tasks wait, but have found no node.
    Skipped,
}

#[derive(Debug, Default)]
struct Balance {
    used: SlotTime,
    /// The time up to which `used` is counted.
    at: MonotonicTime,
    running: i64,
    deposit: SlotTime,
    standing: Standing,
    /// The number of its last wait among all waits.
    wait: u64,
    /// See [`Contest::round`].
    round: u64,
    turns: Turns,
}

/// The tasks of an account that have got a node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Turns {
    pub count: u64,
    pub last_had_limit: bool,
}

/// The accounts of one priority.
#[derive(Debug, Default)]
struct Contest {
    waiting: usize,
    /// Increases when the first account begins to wait. Time of earlier rounds does not count.
    round: u64,
    began: MonotonicTime,
    /// The least that a newcomer has used. It rises with each turn, so that a stream of newcomers starves nobody.
    floor: SlotTime,
    /// For the last turn: how many accounts were skipped before it, and what its account had used.
    passed: Option<(usize, SlotTime)>,
    owing: BTreeSet<(SlotTime, Account)>,
}

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    balances: BTreeMap<Account, Balance>,
    contests: [Contest; PRIORITIES],
    order: BTreeSet<Position>,
    skipped: Vec<Account>,
    /// The number of priorities in which several accounts wait.
    contended: usize,
    waits: u64,
}

impl Balance {
    fn count_until(&mut self, now: MonotonicTime, contest: &Contest) {
        if self.round != contest.round {
            (self.round, self.used, self.at) = (contest.round, 0, contest.began);
        }
        let since = std::mem::replace(&mut self.at, now);
        let running = match self.standing {
            Standing::Waiting(_) | Standing::Skipped => self.running,
            Standing::Holding | Standing::Owing(_) => self.running.min(SLOT),
        };
        self.used += SlotTime::from(running) * SlotTime::from(now.0.saturating_sub(since.0));
    }

    fn position(&self, account: Account, level: SlotTime) -> Position {
        (account.urgency, level, self.wait, account)
    }

    fn level(&self) -> SlotTime {
        self.used + self.deposit
    }
}

impl Accounts {
    /// True if several clients wait within one priority.
    pub(crate) fn is_contended(&self) -> bool {
        self.contended > 0
    }

    /// The number of clients that wait within the priority of `account`.
    pub(crate) fn waiting_beside(&self, account: Account) -> usize {
        self.contests[usize::from(account.urgency)].waiting
    }

    pub(crate) fn charge(&mut self, now: MonotonicTime, account: Account, charge: Charge) {
        self.change(now, account, |balance| {
            balance.running += charge.running;
            balance.deposit += charge.deposit;
            balance.used += charge.used;
        });
    }

    /// The account whose turn it is.
    pub(crate) fn first(&mut self, now: MonotonicTime) -> Option<Account> {
        let &(urgency, .., account) = self.order.first()?;
        if self.waiting_beside(account) == 1 { Some(account) } else { self.first_of(now, urgency) }
    }

    /// The tasks of the first account have found no node, so the others go first until [`Accounts::unskip`].
    pub(crate) fn skip_first(&mut self) {
        let Some((.., account)) = self.order.pop_first() else { return };
        self.balances.entry(account).or_default().standing = Standing::Skipped;
        self.skipped.push(account);
    }

    pub(crate) fn unskip(&mut self, now: MonotonicTime) {
        if self.skipped.is_empty() {
            return;
        }
        let skipped = std::mem::take(&mut self.skipped);
        let raises: [_; PRIORITIES] = std::array::from_fn(|urgency| {
            let contest = &mut self.contests[urgency];
            let (count, used) = contest.passed.take()?;
            let passed = skipped[..count].iter().filter(|it| usize::from(it.urgency) == urgency);
            let most = passed.filter_map(|account| {
                let balance = self.balances.get_mut(account)?;
                balance.count_until(now, contest);
                Some(balance.used)
            });
            Some((count, (used - most.max()?).max(0)))
        });
        for (at, account) in skipped.into_iter().enumerate() {
            let raise = raises[usize::from(account.urgency)].filter(|(count, _)| at < *count);
            let balance = self.balances.entry(account).or_default();
            balance.used += raise.map_or(0, |(_, raise)| raise);
            balance.standing = Standing::Waiting(balance.level());
            self.order.insert(balance.position(account, balance.level()));
        }
    }

    pub(crate) fn turns(&self, account: Account) -> Turns {
        self.balances.get(&account).map(|balance| balance.turns).unwrap_or_default()
    }

    /// A task of the account has got a node, for this `deposit`.
    pub(crate) fn on_turn(
        &mut self,
        now: MonotonicTime,
        account: Account,
        deposit: SlotTime,
        is_limited: bool,
    ) {
        let contest = &mut self.contests[usize::from(account.urgency)];
        let Some(balance) = self.balances.get_mut(&account) else { return };
        balance.count_until(now, contest);
        balance.turns = Turns { count: balance.turns.count + 1, last_had_limit: is_limited };
        contest.floor = contest.floor.max(balance.used + deposit);
        contest.passed = (!self.skipped.is_empty()).then_some((self.skipped.len(), balance.used));
        while let Some(&(_, paid)) = contest.owing.first().filter(|it| it.0 <= contest.floor) {
            contest.owing.pop_first();
            self.balances.remove(&paid);
        }
    }

    /// Notes whether the account has tasks that some node could run. It may have new ones in any case.
    pub(crate) fn set_waiting(&mut self, now: MonotonicTime, account: Account, is_waiting: bool) {
        let standing = self.balances.get(&account).map(|balance| balance.standing);
        match (standing, is_waiting) {
            (Some(Standing::Skipped), _) => {
                self.unskip(now);
                self.set_waiting(now, account, is_waiting);
            }
            (Some(Standing::Waiting(_)), true) => {}
            (Some(Standing::Waiting(_)), false) => self.end_wait(now, account),
            (_, true) => self.begin_wait(now, account),
            (_, false) => {}
        }
    }

    fn begin_wait(&mut self, now: MonotonicTime, account: Account) {
        self.unskip(now);
        let first = self.first_of(now, account.urgency);
        let contest = &mut self.contests[usize::from(account.urgency)];
        match first.and_then(|first| self.balances.get(&first)) {
            Some(first) => contest.floor = contest.floor.max(first.used),
            None => (contest.round, contest.began, contest.floor) = (contest.round + 1, now, 0),
        }
        contest.waiting += 1;
        self.contended += usize::from(contest.waiting == 2);
        self.waits += 1;
        let balance = self.balances.entry(account).or_default();
        if let Standing::Owing(used) = balance.standing {
            contest.owing.remove(&(used, account));
        }
        balance.count_until(now, contest);
        balance.used = balance.used.max(contest.floor - balance.deposit);
        (balance.wait, balance.standing) = (self.waits, Standing::Waiting(balance.level()));
        self.order.insert(balance.position(account, balance.level()));
    }

    fn end_wait(&mut self, now: MonotonicTime, account: Account) {
        let contest = &mut self.contests[usize::from(account.urgency)];
        self.contended -= usize::from(contest.waiting == 2);
        contest.waiting -= 1;
        if contest.waiting == 0 {
            for (_, forgiven) in std::mem::take(&mut contest.owing) {
                self.balances.remove(&forgiven);
            }
        }
        let balance = self.balances.entry(account).or_default();
        balance.count_until(now, &self.contests[usize::from(account.urgency)]);
        if let Standing::Waiting(level) = std::mem::take(&mut balance.standing) {
            self.order.remove(&balance.position(account, level));
        }
        self.change(now, account, |_| {});
    }

    /// The account with the lowest level in a priority, among those that are not skipped.
    fn first_of(&mut self, now: MonotonicTime, urgency: u8) -> Option<Account> {
        loop {
            let from = (urgency, SlotTime::MIN, 0, Account::default());
            let &(_, level, _, account) = self.order.range(from..).next()?;
            let balance = self.balances.get_mut(&account).filter(|_| account.urgency == urgency)?;
            balance.count_until(now, &self.contests[usize::from(urgency)]);
            if balance.level() == level {
                return Some(account);
            }
            self.order.remove(&balance.position(account, level));
            balance.standing = Standing::Waiting(balance.level());
            self.order.insert(balance.position(account, balance.level()));
        }
    }

    fn change(&mut self, now: MonotonicTime, account: Account, change: impl FnOnce(&mut Balance)) {
        let contest = &mut self.contests[usize::from(account.urgency)];
        let balance = self.balances.entry(account).or_default();
        balance.count_until(now, contest);
        change(balance);
        match balance.standing {
            // The level of a single account is looked at when another one begins to wait.
            Standing::Waiting(level) if contest.waiting > 1 && balance.level() < level => {
                self.order.remove(&balance.position(account, level));
                balance.standing = Standing::Waiting(balance.level());
                self.order.insert(balance.position(account, balance.level()));
            }
            Standing::Waiting(_) | Standing::Skipped => {}
            Standing::Holding | Standing::Owing(_) => {
                if let Standing::Owing(used) = std::mem::take(&mut balance.standing) {
                    contest.owing.remove(&(used, account));
                }
                if balance.deposit > 0 {
                    return;
                }
                if contest.waiting > 0 && balance.used > contest.floor {
                    balance.standing = Standing::Owing(balance.used);
                    contest.owing.insert((balance.used, account));
                } else {
                    self.balances.remove(&account);
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.balances.is_empty() && self.order.is_empty() && self.contended == 0
    }
}
