//! Features that a cluster of plain tasks does not need.

pub mod calendar;
pub(crate) mod full_store;
pub(crate) mod limited;
pub(crate) mod replacements;
pub(crate) mod schedule_changes;
pub mod schedules;
pub(crate) mod shared_machine;
pub(crate) mod speculation;
pub(crate) mod starts;
pub(crate) mod successors;
pub(crate) mod values;
