//! Tasks without a node, from their submission until their turn.

pub(crate) mod cancellation;
pub(crate) mod deadlines;
pub(crate) mod followers;
pub(crate) mod functions;
pub(crate) mod intake;
pub(crate) mod lines;
pub(crate) mod pending_tasks;
pub(crate) mod scan;
