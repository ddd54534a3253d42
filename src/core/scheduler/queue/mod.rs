//! Tasks without a node, from their submission until their turn.

mod accounts;
mod cancellation;
mod claims;
mod deadlines;
mod declarations;
mod followers;
mod functions;
mod intake;
mod lines;
mod order;
mod pauses;
mod pending_tasks;
mod scan;

pub(super) use accounts::{Account, Charge, SLOT, SlotTime};
pub(super) use cancellation::Cancellations;
pub(super) use deadlines::{Deadlines, LOOK_AGAIN, TimeLimits, first_limit_ms};
pub(super) use followers::Followers;
pub(super) use functions::ClientFunctions;
pub(super) use intake::without_unused_code;
pub(super) use lines::{Key, Like, PRIORITIES, Parked, Queue, Spot, Waiting, like, oldest_of};
pub(super) use order::{Order, Turn};
pub(super) use pending_tasks::{Head, NEVER, PendingTasks, Place};
pub(super) use scan::Scan;
