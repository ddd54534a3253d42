//! A worker whose leader freezes or refuses its results, in virtual time.

use super::*;
use crate::net::value_transport::TransferError;
use crate::net::value_transport::{Peer, Put, Receipt, StoreAnswer, StoreRequest, Transfer};
use crate::platform::lock;
use futures::FutureExt;
use hustings_core::ids::{BlobId, TaskId};
use hustings_core::state::command::{Codec, Failure, Payload, Report};
use hustings_core::values::Lease;
use hustings_core::values::uploads::{Denial, Purpose};
use std::future::{pending, ready};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::timeout;

const FROZEN: NodeId = NodeId(1);
const SUCCESSOR: NodeId = NodeId(2);
const BLOB: BlobRef = BlobRef { id: BlobId([0; 32]), size: 1 };
const SECOND: Duration = Duration::from_secs(1);

/// A network in which only [`FROZEN`] never answers, and a task loop that does nothing.
#[derive(Default)]
struct Surroundings {
    /// The answer to all uploads, if they are refused.
    refusal: Mutex<Option<TransferError>>,
}

fn answer<T: Send + 'static>(peer: &Peer, value: T) -> BoxFuture<'static, T> {
    if peer.id == FROZEN { pending().boxed() } else { ready(value).boxed() }
}

impl ValueTransport for Surroundings {
    fn put(
        &self,
        to: &Peer,
        _: BlobRef,
        _: Option<Bytes>,
        _: Put,
    ) -> BoxFuture<'static, Transfer<Receipt>> {
        let refusal = lock(&self.refusal).clone();
        answer(to, refusal.map_or(Ok(Receipt { holders: 2, is_listed: true }), Err))
    }

    fn get(&self, from: &Peer, _: BlobRef) -> BoxFuture<'static, Transfer<Bytes>> {
        answer(from, Ok("x".into()))
    }

    fn use_store(&self, to: &Peer, _: BlobRef, _: StoreRequest) -> BoxFuture<'static, StoreAnswer> {
        answer(to, Ok(None))
    }

    fn is_complete(&self, voter: &Peer, _: LogIndex) -> BoxFuture<'static, Option<bool>> {
        answer(voter, Some(true))
    }
}

impl DriverPort for Surroundings {
    fn request(&self, _: ValueRequest) -> bool {
        true
    }

    fn report(&self, _: Event) {}

    fn is_closed(&self) -> bool {
        false
    }

    fn closed(&self) -> BoxFuture<'_, ()> {
        pending().boxed()
    }
}

fn worker(voters: &[NodeId], surroundings: Arc<Surroundings>) -> Arc<Values> {
    let clock = Clock::start();
    let local = LocalCopies::open("w", clock.clone(), Default::default(), Default::default());
    let values = Values::start(ValuesOptions {
        me: NodeId(9),
        config: Arc::default(),
        clock,
        consensus: None,
        driver: surroundings.clone(),
        transport: surroundings,
        local: local.unwrap(),
        cache_bytes: 0,
        input_bytes: u64::MAX,
        store: None,
        cluster: Arc::default(),
    });
    values.voters.set_told(voters.iter().map(|id| (*id, String::new())).collect(), 0);
    values.see_leader(FROZEN, "");
    values
}

#[tokio::test(start_paused = true)]
async fn transfers_to_a_frozen_leader_end_when_its_successor_connects() {
    let values = worker(&[FROZEN], Arc::default());
    let put = (Put::Upload(Purpose::Result(None), Lease::PATIENT), true);
    let upload = || values.put(BLOB, put, ready(Ok(Some("x".into()))));
    let locate = || values.use_store(BLOB, StoreRequest::Locate, true);
    let mut transfers = [
        upload().map(|it| it.is_ok()).boxed(),
        locate().map(|it| it.is_ok()).boxed(),
        values.fetch_from_others(BLOB).map(|it| it.is_ok()).boxed(),
    ];
    for transfer in &mut transfers {
        assert!(timeout(SECOND, &mut *transfer).await.is_err());
        values.see_leader(FROZEN, "");
        assert!(timeout(SECOND, transfer).await.is_err(), "the same leader has connected again");
    }
    values.see_leader(SUCCESSOR, "");
    for transfer in transfers {
        assert_eq!(timeout(SECOND, transfer).await, Ok(false));
    }
    assert!(upload().await.is_ok() && locate().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_replaced_leader_is_asked_for_values_last_for_a_while() {
    let values = worker(&[FROZEN, SUCCESSOR], Arc::default());
    values.see_leader(SUCCESSOR, "");
    let fetch = || timeout(SECOND, values.fetch_from_others(BLOB));
    assert_eq!(fetch().await, Ok(Ok("x".into())));
    values.clock.sleep(voters::FORMER_LEADER_AVOIDED).await;
    assert!(fetch().await.is_err(), "as a follower it is asked before the leader");
}

#[tokio::test(start_paused = true)]
async fn a_result_fails_only_if_the_leader_lacks_memory_for_long() {
    let no_memory = Some(TransferError::NoMemory("full".into()));
    for is_lasting in [false, true] {
        let surroundings = Arc::<Surroundings>::default();
        let values = worker(&[SUCCESSOR], surroundings.clone());
        values.see_leader(SUCCESSOR, "");
        let result = Payload::large(Codec::Json, "x".into(), BLOB);
        let mut upload = values.upload_result(TaskId(1), result, |_| {}).boxed();

        *lock(&surroundings.refusal) = Some(TransferError::Denied(Denial::Busy));
        assert!(timeout(results::MEMORY_PATIENCE * 10, &mut upload).await.is_err());
        *lock(&surroundings.refusal) = no_memory.clone();
        let too_early = timeout(results::MEMORY_PATIENCE - SECOND, &mut upload).await;
        assert!(too_early.is_err(), "the wait for room in the store does not count");

        *lock(&surroundings.refusal) = no_memory.clone().filter(|_| is_lasting);
        let report = timeout(2 * SECOND, upload).await.unwrap();
        if is_lasting {
            let text = "the leader cannot take the result: full".to_owned();
            assert_eq!(report, Report::Failure(Failure::out_of_memory(text)));
        } else {
            std::assert_matches!(report, Report::Value(Payload { blob: Some(BLOB), .. }));
        }
    }
}
