//! Writes journals to snapshots, and reads them.

use super::entry::{Blame, Entry, Key, Signal, keys_from_proto, keys_to_proto};
use super::rounds::Predecessors;
use super::table::{ChildTask, Journals};
use super::workflow::Workflow;
use super::{Child, Journal};
use crate::ids::{FencingToken, TaskId};
use crate::messages::Progress;
use crate::proto as pb;
use crate::proto::snapshot_record::Record;
use crate::state::active::Holder;
use crate::state::messages::{Keep, ids_from_proto, ids_to_proto};
use crate::state::retention::{Done, End};
use crate::state::snapshot::Records;
use crate::task::{id_bytes, task_id};
use std::io;
use std::sync::Arc;

impl Journals {
    pub(in crate::state) fn write(&self, records: &mut Records<'_>) -> io::Result<()> {
        for (task, child) in self.children.iter() {
            records.put(Record::Child(pb::KeptChild {
                task_id: id_bytes(task.to_bytes()),
                end: child.end.map_or(0, End::to_proto),
                finished: child.done.as_ref().map(|done| done.to_proto()),
            }))?;
        }
        let mut journals = self.by_id.iter();
        journals.try_for_each(|(id, journal)| records.put(Record::Journal(journal.to_proto(*id))))
    }

    pub(in crate::state) fn take_child(
        &mut self,
        child: pb::KeptChild,
        keep: Keep<'_>,
    ) -> Result<(), String> {
        let done = child.finished.map(|done| Done::from_proto(done, keep).map(Arc::new));
        let (end, done) = (End::from_proto(child.end), done.transpose()?);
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
        self.restore(id, Journal::from_proto(journal, keep)?);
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

impl Journal {
    fn to_proto(&self, id: TaskId) -> pb::KeptJournal {
        let child = |(key, child): (&Key, &Child)| pb::JournalChild {
            key: key.to_bytes(),
            task_id: id_bytes(child.task.to_bytes()),
            fingerprint: child.fingerprint,
            round: child.round,
        };
        let former = self.predecessors.clone().unwrap_or_default();
        pb::KeptJournal {
            journal_id: id_bytes(id.to_bytes()),
            owner: id_bytes(self.owner.to_bytes()),
            failed_ms: self.failed_ms,
            entries: self.entries.iter().map(|entry| entry.to_proto()).collect(),
            signals: self.signals.iter().map(Signal::to_proto).collect(),
            signal_ids: keys_to_proto(&self.signal_ids),
            children: self.children.iter().map(child).collect(),
            caught: ids_to_proto(&self.caught),
            next_order: self.next_order,
            suspended_order: self.suspended_order,
            has_waited: self.has_waited,
            has_news: self.has_news,
            round: self.round,
            restart_round: self.restart_round,
            blame_token: self.blame.as_ref().map_or(0, |blame| blame.0.0),
            blame: self.blame.as_ref().map(|blame| blame.1.to_proto()),
            workflow: self.workflow().map(Workflow::to_proto),
            children_by_value: self.children_by_value,
            stable_digests: self.stable_digests,
            former_tasks: ids_to_proto(&former.tasks),
            former_signal_ids: keys_to_proto(&former.signal_ids),
        }
    }

    fn from_proto(kept: pb::KeptJournal, keep: Keep<'_>) -> Result<Self, String> {
        let child = |child: pb::JournalChild| {
            let (task, key) = (task_id(&child.task_id)?, Key::from_bytes(&child.key)?);
            Ok((key, Child { task, fingerprint: child.fingerprint, round: child.round }))
        };
        let entry = |entry| Entry::from_proto(entry, keep);
        let signal = |signal| Signal::from_proto(signal, keep);
        let blame = kept.blame.as_ref().map(Blame::from_proto).transpose()?;
        let former = Predecessors {
            tasks: ids_from_proto(&kept.former_tasks)?,
            signal_ids: keys_from_proto(&kept.former_signal_ids)?.into_iter().collect(),
        };
        let mut journal = Journal {
            owner: task_id(&kept.owner)?,
            failed_ms: kept.failed_ms,
            entries: kept.entries.into_iter().map(entry).collect::<Result<_, _>>()?,
            signals: kept.signals.into_iter().map(signal).collect::<Result<_, _>>()?,
            signal_ids: keys_from_proto(&kept.signal_ids)?.into_iter().collect(),
            children: kept.children.into_iter().map(child).collect::<Result<_, String>>()?,
            caught: ids_from_proto(&kept.caught)?.into_iter().collect(),
            next_order: kept.next_order,
            suspended_order: kept.suspended_order,
            has_waited: kept.has_waited,
            has_news: kept.has_news,
            round: kept.round,
            restart_round: kept.restart_round,
            blame: blame.map(|blame| Box::new((FencingToken(kept.blame_token), blame))),
            workflow: kept.workflow.map(Workflow::from_proto).transpose()?,
            children_by_value: kept.children_by_value,
            stable_digests: kept.stable_digests,
            predecessors: (!former.tasks.is_empty()).then(|| Box::new(former)),
            ..Journal::default()
        };
        journal.derive();
        Ok(journal)
    }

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

impl Workflow {
    fn to_proto(&self) -> pb::KeptWorkflow {
        let taken = self.taken.iter().map(|(name, &order)| pb::StepResult {
            name: name.clone(),
            order,
            ..Default::default()
        });
        pb::KeptWorkflow {
            run: id_bytes(self.run.to_bytes()),
            awaited: keys_to_proto(&self.awaited),
            running: keys_to_proto(&self.running),
            taken: taken.collect(),
            progress: self.progress.clone().map(Progress::into_proto),
            difference: self.difference.clone(),
            pauses: self.pauses,
            repeated: keys_to_proto(&self.repeated),
            has_compensated: self.has_compensated,
            cancelled_ms: self.cancelled_ms,
            finishing: self.finishing.map(Holder::to_proto),
        }
    }

    fn from_proto(kept: pb::KeptWorkflow) -> Result<Box<Self>, String> {
        Ok(Box::new(Workflow {
            run: task_id(&kept.run)?,
            awaited: keys_from_proto(&kept.awaited)?,
            running: keys_from_proto(&kept.running)?,
            taken: kept.taken.into_iter().map(|wait| (wait.name, wait.order)).collect(),
            progress: kept.progress.map(Progress::from_proto),
            difference: kept.difference,
            pauses: kept.pauses,
            repeated: keys_from_proto(&kept.repeated)?,
            has_compensated: kept.has_compensated,
            cancelled_ms: kept.cancelled_ms,
            finishing: kept.finishing.map(Holder::from_proto),
        }))
    }
}
