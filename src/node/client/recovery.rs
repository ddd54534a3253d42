//! Finds out why a cluster has no leader, continues it from its latest log, and takes backups.

use super::Client;
use super::control::PAUSE;
use super::peers::STATUS_TIMEOUT;
use super::refused::{Attempt, from_status, refused};
use crate::clock::Clock;
use crate::platform::background::aside;
use crate::proto::backup_record::Record;
use crate::proto::{self, StatusResponse};
use crate::storage::backup::{Summary, Writer};
use hustings_core::election::recovery::{Diagnosis, Standing, diagnose};
use hustings_core::error::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// Longest wait for the answer of one node. A busy voter must not be taken for a silent one.
const ANSWER: Duration = STATUS_TIMEOUT.saturating_mul(2);

/// The answers of all voters that run, and what follows from them.
#[derive(Clone, Debug)]
pub struct Survey {
    /// By the address at which this client reached the node.
    pub standings: BTreeMap<String, Standing>,
    pub diagnosis: Diagnosis,
}

impl Client {
    /// Asks the nodes at the given addresses, and all voters that they know. `lost` are names of voters that will not
    /// return.
    pub async fn survey(&self, lost: &[String]) -> Result<Survey> {
        let peers = &self.shared.peers;
        let mut asked = BTreeSet::new();
        let mut next: BTreeSet<String> = peers.seeds().into_iter().collect();
        let mut standings = BTreeMap::<String, Standing>::new();
        while !next.is_empty() {
            asked.extend(next.iter().cloned());
            let ask = |address: String| async {
                (peers.call_status(&address, Default::default(), ANSWER).await, address)
            };
            let answers = futures::future::join_all(std::mem::take(&mut next).into_iter().map(ask));
            for (status, address) in answers.await {
                let Ok(status) = status else { continue };
                next.extend(voter_addresses(&status).filter(|voter| !asked.contains(voter)));
                let Some(standing) = status.standing.map(Standing::from_proto) else { continue };
                if standings.values().all(|known| known.node != standing.node) {
                    standings.insert(address, standing);
                }
            }
        }
        let diagnosis = diagnose(&Vec::from_iter(standings.values().cloned()), lost);
        Ok(Survey { standings, diagnosis })
    }

    /// Continues the cluster from its latest log, if the survey allows that. Returns the survey in any case.
    pub async fn force_new_cluster(&self, lost: &[String], timeout: Duration) -> Result<Survey> {
        let survey = self.survey(lost).await?;
        let Diagnosis::Force { survivor } = survey.diagnosis else { return Ok(survey) };
        let chosen = survey.standings.iter().find(|(_, standing)| standing.node == survivor);
        let Some((address, standing)) = chosen else { return Ok(survey) };
        let request = proto::ForceNewClusterRequest { expected: Some(standing.to_proto()) };
        let mut grpc = self.shared.peers.grpc(address)?;
        match tokio::time::timeout(timeout, grpc.force_new_cluster(request)).await {
            Ok(Ok(_)) => Ok(survey),
            Ok(Err(status)) => Err(from_status("force-new-cluster", address, &status)),
            Err(_) => {
                Err(self.shared.no_quorum(&format!("{address} did not answer within {timeout:?}")))
            }
        }
    }

    /// Writes a backup to `path`. `timeout` is the longest time without progress.
    pub async fn backup(&self, path: &Path, timeout: Duration) -> Result<Summary> {
        let clock = Clock::start();
        let mut first_failure = None;
        loop {
            let writer = Writer::create(path)?;
            let leader = self.wait_leader(timeout).await?.leader_address;
            let problem = match self.receive_backup(&leader, writer, timeout).await {
                Ok(summary) => return Ok(summary),
                Err(Attempt::Final(error)) => return Err(error),
                Err(Attempt::Again(problem)) => problem,
            };
            if clock.now().since(*first_failure.get_or_insert(clock.now())) >= timeout {
                return Err(self
                    .shared
                    .no_quorum(&format!("no leader completed the backup: {problem}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn receive_backup(
        &self,
        leader: &str,
        mut writer: Writer,
        timeout: Duration,
    ) -> Result<Summary, Attempt> {
        let failed = |status: tonic::Status| refused("backup", leader, &status);
        let silent = |_| Attempt::Again(format!("{leader} sent nothing for {timeout:?}"));
        let mut grpc = self.shared.peers.grpc(leader)?;
        let opened = tokio::time::timeout(timeout, grpc.backup(proto::BackupRequest {})).await;
        let mut records = opened.map_err(silent)?.map_err(failed)?.into_inner();
        loop {
            let next = tokio::time::timeout(timeout, records.message()).await.map_err(silent)?;
            let Some(record) = next.map_err(failed)? else {
                return Err(Attempt::Again(format!("{leader} ended the backup early")));
            };
            writer.add(&record)?;
            if matches!(record.record, Some(Record::End(_))) {
                return Ok(aside(|| writer.finish())?);
            }
        }
    }
}

/// The addresses for clients of the voters that a node knows.
fn voter_addresses(status: &StatusResponse) -> impl Iterator<Item = String> {
    let members = status.members.iter().filter_map(|known| known.member.as_ref());
    let members = members.filter(|member| member.voter).map(|member| &member.address);
    // The log has only the addresses for nodes. They do not serve clients that have a listener of their own.
    let own = status.me.as_ref().map(|me| &me.address);
    let standing = status.standing.iter();
    let standing = standing.filter(move |it| it.me.as_ref().map(|me| &me.address) == own);
    let witnesses = standing.clone().flat_map(|it| &it.witnesses);
    let seats = standing.flat_map(|it| &it.voters).flat_map(|set| &set.seats);
    members
        .chain(seats.map(|seat| &seat.address))
        .chain(witnesses)
        .filter(|address| !address.is_empty())
        .cloned()
}
