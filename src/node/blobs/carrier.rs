//! Copies blobs to a majority of the voters, and fetches them from voters.

use super::voters::{Voter, copy_to_majority};
use crate::core::ids::{BlobRef, LogIndex};
use crate::error::{Error, Result};
use crate::node::rpc::blob_calls;
use crate::node::shared::Shared;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of rounds over all voters for one blob, and the pause between rounds.
const ROUNDS: u32 = 30;
const ROUND: Duration = Duration::from_millis(200);

/// The other voters that this node knows. The flag is true if this node is a voter too.
async fn voters(shared: &Arc<Shared>) -> (bool, Vec<Arc<Voter>>) {
    let me = shared.me.id;
    if let Some(consensus) = &shared.consensus {
        let group = consensus.voters();
        if group.contains_key(&me) {
            let others = group.iter().filter(|(id, _)| **id != me);
            let others = others.map(|(id, voter)| (*id, voter.address.as_str()));
            return (true, shared.blob_voters.in_order(others));
        }
    }
    let told = shared.ask(|task_loop| task_loop.told_members.clone()).await.unwrap_or_default();
    let others = told.iter().filter(|member| member.voter && member.id != me);
    (false, shared.blob_voters.in_order(others.map(|member| (member.id, member.address.as_str()))))
}

/// Stores `content` on this node; its hash was checked.
pub async fn keep(shared: &Shared, blob: BlobRef, content: Bytes, hold_s: u32) -> Result<()> {
    let hold = Duration::from_secs(hold_s.into());
    shared.blobs.put(shared.clock.now(), applied(shared), blob, content, hold).await
}

/// Keeps an existing blob for longer, here and on a majority. `None`: it is not here, or too few voters take it.
pub async fn renew(shared: &Arc<Shared>, blob: BlobRef, hold_s: u32, spread: bool) -> Option<u32> {
    let hold = Duration::from_secs(hold_s.into());
    if !shared.blobs.renew(shared.clock.now(), applied(shared), blob.id, hold) {
        return None;
    }
    if !spread {
        return Some(1);
    }
    let (seated, others) = voters(shared).await;
    if !seated {
        return None;
    }
    let renew = |voter| renew_at(shared.clone(), voter, blob, hold_s);
    copy_to_majority(others, renew).await.ok()
}

/// Makes `voter` keep a blob for longer. The content is read and sent only if the voter lacks it.
async fn renew_at(
    shared: Arc<Shared>,
    voter: Arc<Voter>,
    blob: BlobRef,
    hold_s: u32,
) -> Result<u32> {
    let (cluster, how) = (shared.cluster_bytes(), (false, hold_s));
    let offer = blob_calls::offer(&shared.dialler, &voter.address, cluster, blob, how);
    match call(&shared, &voter, offer).await? {
        Some(holders) => Ok(holders),
        None => put(&shared, &voter, blob, fetch_once(&shared, blob).await?, how).await,
    }
}

fn applied(shared: &Shared) -> LogIndex {
    shared.consensus.as_ref().map_or(0, |consensus| {
        let state = consensus.state();
        state.lock().applied()
    })
}

/// Stores `content` here and on the other voters. Returns once a majority has it, with the number of those voters.
pub async fn spread(
    shared: &Arc<Shared>,
    blob: BlobRef,
    content: Bytes,
    hold_s: u32,
) -> Result<u32> {
    let (seated, others) = voters(shared).await;
    if !seated {
        // This node is no voter, so it passes the blob to one. Tasks and some clients know only this node.
        let mut last = Error::NoQuorum { detail: "no voter is known".into() };
        for voter in others {
            match put(shared, &voter, blob, content.clone(), (true, hold_s)).await {
                Ok(holders) => return Ok(holders),
                Err(error) => last = error,
            }
        }
        return Err(last);
    }
    keep(shared, blob, content.clone(), hold_s).await?;
    let copy = |voter: Arc<Voter>| {
        let (shared, content) = (shared.clone(), content.clone());
        async move { put(&shared, &voter, blob, content, (false, hold_s)).await }
    };
    copy_to_majority(others, copy).await
}

async fn put(
    shared: &Shared,
    voter: &Voter,
    blob: BlobRef,
    content: Bytes,
    how: (bool, u32),
) -> Result<u32> {
    let cluster = shared.cluster_bytes();
    let put = blob_calls::put(&shared.dialler, &voter.address, cluster, blob, content, how);
    call(shared, voter, put).await
}

/// Makes a call to `voter`, unless an injected fault loses it.
async fn call<T>(
    shared: &Shared,
    voter: &Voter,
    call: impl Future<Output = Result<T, blob_calls::CallError>>,
) -> Result<T> {
    let address = &voter.address;
    if !shared.injector.speak(voter.id).await {
        return Err(Error::NoQuorum { detail: format!("{address} does not answer") });
    }
    let answer = call.await;
    voter.set_silent(answer.as_ref().is_err_and(blob_calls::is_silent));
    answer.map_err(|status| {
        let detail = format!("{address}: {}", status.message());
        match blob_calls::is_full(&status) {
            true => Error::QueueFull { detail, retry_after: ROUND },
            false => Error::NoQuorum { detail },
        }
    })
}

/// Uploads a result that the log will refer to. Returns once a majority of the voters has it. If they have no space,
/// waits until other tasks end or old outcomes are dropped.
pub async fn upload(shared: &Arc<Shared>, blob: BlobRef, content: Bytes) -> Result<()> {
    let mut last = Error::NoQuorum { detail: "no voter is known".into() };
    let (mut round, mut first) = (0, true);
    while round < ROUNDS {
        if !std::mem::take(&mut first) {
            tokio::time::sleep(ROUND).await;
        }
        round += 1;
        let (seated, others) = voters(shared).await;
        if seated {
            match spread(shared, blob, content.clone(), 0).await {
                Ok(_) => return Ok(()),
                Err(error @ Error::PayloadTooLarge { .. }) => return Err(error),
                Err(error) => last = error,
            }
            round -= u32::from(matches!(last, Error::QueueFull { .. }));
            continue;
        }
        for voter in others {
            match put(shared, &voter, blob, content.clone(), (true, 0)).await {
                Ok(_) => return Ok(()),
                Err(error) => last = error,
            }
        }
        round -= u32::from(matches!(last, Error::QueueFull { .. }));
    }
    Err(last)
}

/// The content of `blob`, from this node or from the first voter that has it.
pub async fn fetch(shared: &Arc<Shared>, blob: BlobRef) -> Result<Bytes> {
    let mut last = Error::NoQuorum { detail: "no voter is known".into() };
    for round in 0..ROUNDS {
        if round > 0 {
            tokio::time::sleep(ROUND).await;
        }
        match fetch_once(shared, blob).await {
            Ok(content) => return Ok(content),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Like [`fetch`], but with one round only.
pub async fn fetch_once(shared: &Arc<Shared>, blob: BlobRef) -> Result<Bytes> {
    if let Some(content) = shared.blobs.get(blob.id).await?
        && (shared.blobs.are_in_memory() || super::name_in_steps(&content).await == blob)
    {
        return Ok(content);
    }
    let mut problem = "no voter is known".to_owned();
    for voter in voters(shared).await.1 {
        let get = blob_calls::get(&shared.dialler, &voter.address, shared.cluster_bytes(), blob);
        match call(shared, &voter, get).await {
            Ok(content) => return Ok(content),
            Err(Error::NoQuorum { detail }) => problem = detail,
            Err(error) => problem = error.to_string(),
        }
    }
    Err(Error::NoQuorum { detail: format!("blob {} was not found; {problem}", blob.id) })
}
