//! The slots and resources that a task takes, and the account that is charged.

use crate::ids::NodeId;
use crate::registry::Code;
use crate::scheduler::assign::{Kind, SizeClass};
use crate::scheduler::queue::{Account, SLOT, SlotTime};
use crate::state::command::TaskSpec;
use crate::state::needs::Needs;
use crate::task::shares::Share;
use std::sync::Arc;

/// The cost of a task for the node that holds it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskCost {
    pub kind: Kind,
    /// `None`: one slot.
    pub needs: Option<Arc<Needs>>,
    /// Set while a task that needs resources is queued.
    pub(crate) size_class: Option<Arc<SizeClass>>,
    /// The function that the node must know.
    pub code: Arc<Code>,
    /// The timeout as a power of two. Short tasks must not wait behind one that no node has time for.
    pub(crate) timeout_class: u8,
    /// Set if it takes only a part of a slot.
    pub(crate) share: Option<Share>,
    /// The node that a queued task has failed on or was refused by last. Others must not wait behind it for that node.
    pub(crate) avoids: Option<NodeId>,
    /// True if it has large inputs. It must not wait behind a task that is held back until the store has room.
    pub(crate) frees_room: bool,
    pub(crate) is_child: bool,
    /// See [`TaskSpec::in_order`].
    pub(crate) in_order: bool,
    pub(crate) client: u64,
    /// Who is charged for its slots. Without shares, all clients have one account for each priority.
    pub(crate) account: Account,
    /// What the account pays for each slot while a node holds the task; see [`Durations::deposit_us`].
    pub(crate) deposit_us: u64,
}

/// Tasks with equal footprints find a place on the same nodes, if these know their functions.
pub(crate) type Footprint = (Option<Arc<Needs>>, u8, Option<Share>);

impl TaskCost {
    pub(crate) fn of(spec: &TaskSpec, kind: Kind, code: Arc<Code>) -> Self {
        let timeout_class = (u64::BITS - spec.timeout_ms.leading_zeros()) as u8;
        let client = spec.share_key();
        TaskCost {
            kind,
            needs: spec.needs.clone(),
            size_class: None,
            code,
            timeout_class,
            share: spec.share(),
            avoids: None,
            frees_room: spec.has_large_inputs(),
            is_child: spec.parent.is_some(),
            in_order: spec.in_order,
            client,
            account: Account { urgency: 9 - spec.priority.min(9), client },
            deposit_us: 0,
        }
    }

    pub(crate) fn footprint(&self) -> Footprint {
        (self.needs.clone(), self.timeout_class, self.share)
    }

    pub(crate) fn takes_whole_slots(&self) -> bool {
        self.share.is_none()
    }

    /// How many such tasks share a slot.
    pub(crate) fn per_slot(&self) -> u64 {
        self.share.map_or(1, |share| Share::WHOLE / share.weight)
    }

    pub fn slots(&self) -> u64 {
        self.needs.as_ref().map_or(1, |needs| u64::from(needs.slots.max(1)))
    }

    pub(super) fn weight(&self) -> i64 {
        let weight = SLOT * self.slots() as i64;
        if self.share.is_some() { weight / self.per_slot() as i64 } else { weight }
    }

    pub(crate) fn slot_time(&self, us: u64) -> SlotTime {
        SlotTime::from(self.weight()) * SlotTime::from(us)
    }

    pub(crate) fn deposit(&self) -> SlotTime {
        self.slot_time(self.deposit_us)
    }
}
