//! Writes journals to snapshots, and reads them.

use super::rounds::Predecessors;
use super::table::{ChildTask, Journals};
use super::workflow::Workflow;
use super::{Child, Journal};
use crate::Keep;
use crate::convert::Convert;
use crate::ids::{FencingToken, TaskId};
use crate::proto as pb;
use crate::proto::snapshot_record::Record;
use crate::state::journal_command::{Blame, Entry, Key, Signal, keys_from_proto, keys_to_proto};
use crate::state::messages::{ids_from_proto, ids_to_proto};
use crate::state::retention::{Done, End};
use crate::state::snapshot::Records;
use crate::task::{Interner, id_bytes, task_id};
use std::io;
use std::sync::Arc;

impl Journals {
    pub(in crate::state) fn write(&self, records: &mut Records<'_>) -> io::Result<()> {
        for (task, child) in self.children.iter() {
            records.put(Record::Child(pb::KeptChild {
                task_id: id_bytes(task.to_bytes()),
                end: child.end.map_or(0, |end| end.write()),
                finished: child.done.as_ref().map(|done| done.to_proto()),
            }))?;
        }
        self.by_id.iter().try_for_each(|(id, journal)| {
            let journal_id = id.write();
            records.put(Record::Journal(pb::KeptJournal { journal_id, ..journal.to_proto() }))
        })
    }

    pub(in crate::state) fn take_child(
        &mut self,
        child: pb::KeptChild,
        keep: Keep<'_>,
        interner: &mut Interner,
    ) -> Result<(), String> {
        let mut done: Option<Arc<Done>> = read!(finished, child.finished, Some(keep));
        done.iter_mut().for_each(|done| Arc::make_mut(done).intern(interner));
        let end = End::read(child.end, None).ok();
        self.restore_child(task_id(&child.task_id)?, ChildTask { references: 0, end, done });
        Ok(())
    }

    pub(in crate::state) fn take(
        &mut self,
        journal: pb::KeptJournal,
        keep: Keep<'_>,
    ) -> Result<(), String> {
        let id = task_id(&journal.journal_id)?;
        if self.get(id).is_some() {
            return Err(format!("it has two journals of task {id}"));
        }
        let mut journal = Journal::read(journal, Some(keep))?;
        journal.derive();
        self.restore(id, journal);
        Ok(())
    }

    /// Reads the steps that an unfinished task has in its own record below feature level 4.
    pub(in crate::state) fn take_steps(
        &mut self,
        task: TaskId,
        entries: Vec<pb::StepResult>,
        keep: Keep<'_>,
    ) -> Result<(), String> {
        if entries.is_empty() {
            return Ok(());
        }
        let (journal_id, owner) = (id_bytes(task.to_bytes()), id_bytes(task.to_bytes()));
        self.take(pb::KeptJournal { journal_id, owner, entries, ..Default::default() }, keep)
    }
}

record! {
    Journal = pb::KeptJournal {
        owner, failed_ms, signals, next_order, suspended_order, has_waited, has_news, round,
        restart_round, workflow, children_by_value, stable_digests, own_signal_ids
    }
    write(it) {
        journal_id: Default::default(),
        entries: it.entries.iter().map(|entry| entry.to_proto()).collect(),
        signal_ids: keys_to_proto(&it.signal_ids),
        children: it.children.iter()
            .map(|(key, child)| pb::JournalChild { key: key.write(), ..child.to_proto() })
            .collect(),
        caught: ids_to_proto(&it.caught),
        blame_token: it.blame.as_ref().map_or(0, |blame| blame.0.0),
        blame: it.blame.as_ref().map(|blame| blame.1.to_proto()),
        former_tasks: ids_to_proto(it.predecessors.as_ref().map_or(&[][..], |it| &it.tasks)),
        former_signal_ids: keys_to_proto(it.predecessors.iter().flat_map(|it| &it.signal_ids))
    }
    read(it, keep) {
        entries: it.entries.into_iter().map(|it| Entry::read(it, keep)).collect::<Result<_, _>>()?,
        signal_ids: keys_from_proto(&it.signal_ids)?,
        children: it.children.into_iter()
            .map(|child| Ok((Key::from_bytes(&child.key)?, Child::from_proto(child)?)))
            .collect::<Result<_, String>>()?,
        caught: ids_from_proto(&it.caught)?.into_iter().collect(),
        blame: Option::<Blame>::read(it.blame, keep)?
            .map(|blame| Box::new((FencingToken(it.blame_token), blame))),
        predecessors: (!it.former_tasks.is_empty()).then_some(Predecessors {
            tasks: ids_from_proto(&it.former_tasks)?,
            signal_ids: keys_from_proto(&it.former_signal_ids)?,
        }).map(Box::new);
        ..Journal::default()
    }
}

record! {
    Child = pb::JournalChild { task_id as task, fingerprint, round, step_failures }
    write(it) { key: Default::default() }
    read(it, keep) {}
}

impl Journal {
    fn derive(&mut self) {
        let open = self.entries.iter().filter_map(|e| Some((e.order, e.state.until_ms()?, e.key)));
        let mut open: Vec<_> = open.filter(|_| self.workflow.is_none()).collect();
        open.sort_unstable();
        self.open = open.into_iter().map(|(_, until_ms, key)| (until_ms, key)).collect();
        let sizes = self.entries.iter().map(|entry| entry.size());
        self.inline_bytes =
            sizes.chain(self.signals.iter().map(Signal::size)).sum::<usize>() as u64;
        self.blob_bytes = self.blobs().fold(0, |sum, blob| sum.saturating_add(blob.size));
    }
}

record! {
    Workflow = pb::KeptWorkflow {
        run, awaited, running, progress, difference, pauses, repeated, has_compensated,
        handler_calls, level, cancelled_ms, finishing
    }
    write(it) {
        taken: it.taken.clone().into_iter()
            .map(|(name, order)| pb::StepResult { name, order, ..Default::default() })
            .collect()
    }
    read(it, keep) { taken: it.taken.into_iter().map(|wait| (wait.name, wait.order)).collect() }
}
