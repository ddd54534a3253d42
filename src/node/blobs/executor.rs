//! Runs attempts whose arguments or functions are blobs: fetches the blobs first, and uploads results that are too
//! large for the log before they are reported.

use super::bodies::Bodies;
use super::carrier;
use super::parts::Parts;
use super::region::Region;
use crate::core::boundary::{Assignment, Ended, Event, Progress};
use crate::core::ids::{BlobRef, TaskId, Token};
use crate::core::tasks::command::{Failure, Function, Payload, Report, TaskSpec};
use crate::node::runners::Pool;
use crate::node::shared::Shared;
use crate::node::task_loop::{Input, TaskExecutor};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::AbortHandle;

/// How many attempts may wait in the pool, so that a runner with short tasks need not wait for the task loop.
const STAGE: usize = 192;

/// The pool of runners, and the attempts whose blobs are being fetched.
pub struct BlobExecutor {
    shared: Arc<Shared>,
    pool: Arc<Pool>,
    fetching: Arc<Mutex<BTreeMap<Token, (TaskId, AbortHandle)>>>,
    bodies: Arc<Bodies>,
    parts: Arc<Parts>,
}

impl BlobExecutor {
    /// Creates the executor. It reports the ends of attempts in `pool` to the task loop.
    pub fn start(
        shared: Arc<Shared>,
        pool: Arc<Pool>,
        mut ends: UnboundedReceiver<Ended>,
    ) -> Arc<Self> {
        let (teller, parts) = (shared.clone(), Arc::<Parts>::default());
        tokio::spawn(parts.clone().sweep(shared.clone()));
        let used = parts.clone();
        tokio::spawn(async move {
            while let Some(end) = ends.recv().await {
                used.let_go(end.token);
                report(&teller, end);
            }
        });
        let (fetching, bodies) = Default::default();
        Arc::new(BlobExecutor { shared, pool, fetching, bodies, parts })
    }

    fn fetch_and_run(&self, assignment: Assignment, function: Arc<Function>) {
        let (shared, pool, bodies) = (self.shared.clone(), self.pool.clone(), self.bodies.clone());
        let (task, token) = (assignment.spec.id, assignment.token);
        let (fetching, parts) = (self.fetching.clone(), self.parts.clone());
        let mut waiting = self.fetching.lock().unwrap_or_else(PoisonError::into_inner);
        let fetch = tokio::spawn(async move {
            let fetched = self::fetch(&shared, (&bodies, &parts), &assignment, &function).await;
            let mut waiting = fetching.lock().unwrap_or_else(PoisonError::into_inner);
            if waiting.remove(&token).is_none() {
                parts.let_go(token);
                return; // The attempt was killed meanwhile.
            }
            drop(waiting);
            match fetched {
                Ok((spec, function)) => {
                    pool.run(vec![(Assignment { spec, ..assignment }, function)]);
                }
                Err(report) => tell(&shared, Ended::without_start(task, token, report)),
            }
        });
        waiting.insert(token, (task, fetch.abort_handle()));
    }
}

/// Fetches the arguments of a task and the content of its function.
async fn fetch(
    shared: &Arc<Shared>,
    (bodies, parts): (&Bodies, &Parts),
    assignment: &Assignment,
    function: &Arc<Function>,
) -> Result<(Arc<TaskSpec>, Arc<Function>), Report> {
    let function = bodies.fetch(shared, function).await.map_err(|error| {
        Report::NotLoaded(Failure {
            type_name: "hustings.errors.NoQuorumError".to_owned(),
            message: format!("function {:?}: {error}", function.name),
            traceback: String::new(),
            pickled: Bytes::new(),
            retry: Default::default(),
        })
    })?;
    let spec = parts.find(shared, assignment.token, assignment.spec.clone()).await;
    let spec = spec.map_err(|error| Report::Crashed(format!("its arguments: {error}")))?;
    if !has_blobs(&spec) {
        return Ok((spec, function));
    }
    let mut spec = (*spec).clone();
    if let Some(blob) = spec.blob {
        let content = fetch_argument(shared, blob).await?;
        // A runner maps its arguments; a thread of this process reads the content itself.
        spec.payload = if spec.in_thread { content } else { share(blob, content).await };
    }
    for value in spec.inputs.iter_mut().filter_map(|input| input.value.as_mut()) {
        if let Some(blob) = value.blob.take() {
            value.body = fetch_argument(shared, blob).await?;
        }
    }
    Ok((Arc::new(spec), function))
}

async fn fetch_argument(shared: &Arc<Shared>, blob: BlobRef) -> Result<Bytes, Report> {
    let fetched = carrier::fetch(shared, blob).await;
    fetched.map_err(|error| Report::Crashed(format!("its arguments: {error}")))
}

/// The same content in memory that runners can map, if possible.
async fn share(blob: BlobRef, content: Bytes) -> Bytes {
    let shared = match Region::find_open(blob.id) {
        Some(region) => Some(region),
        None => {
            let content = content.clone();
            let share = tokio::task::spawn_blocking(move || Region::share(blob, &content));
            share.await.ok().flatten()
        }
    };
    shared.map_or(content, |region| region.content())
}

/// True if some of the task's arguments are blobs.
fn has_blobs(spec: &TaskSpec) -> bool {
    let is_blob = |value: &Payload| value.blob.is_some();
    spec.blob.is_some() || spec.inputs.iter().any(|x| x.value.as_ref().is_some_and(is_blob))
}

impl TaskExecutor for BlobExecutor {
    fn run(&self, attempts: Vec<(Assignment, Arc<Function>)>) {
        let mut whole = Vec::with_capacity(attempts.len());
        for (assignment, function) in attempts {
            let spec = &assignment.spec;
            let is_whole = !has_blobs(spec) && spec.shared.is_empty();
            match self.bodies.find(&function).filter(|_| is_whole) {
                Some(function) => whole.push((assignment, function)),
                None => self.fetch_and_run(assignment, function),
            }
        }
        self.pool.run(whole);
    }

    fn take_progress(&self) -> Vec<(TaskId, Token, Progress)> {
        self.pool.take_progress()
    }

    fn take_back(&self, task: TaskId, token: Token) -> bool {
        self.pool.take_back(task, token)
    }

    fn begun(&self) -> Vec<(TaskId, Token)> {
        self.pool.begun()
    }

    fn runners(&self) -> usize {
        self.pool.started()
    }

    fn stage(&self) -> usize {
        STAGE
    }

    fn hand_back(&self) {
        let mut fetching = self.fetching.lock().unwrap_or_else(PoisonError::into_inner);
        for (token, (task, fetch)) in std::mem::take(&mut *fetching) {
            fetch.abort();
            tell(&self.shared, Ended::without_start(task, token, Report::Stopped));
        }
        drop(fetching);
        self.pool.hand_back();
    }

    fn kill(&self, task: TaskId, token: Token) {
        let waiting = self.fetching.lock().unwrap_or_else(PoisonError::into_inner).remove(&token);
        match waiting {
            None => self.pool.kill(task, token),
            Some((_, fetch)) => {
                fetch.abort();
                self.parts.let_go(token);
                let report = Report::Crashed("cancelled".into());
                tell(&self.shared, Ended::without_start(task, token, report));
            }
        }
    }
}

fn report(shared: &Arc<Shared>, end: Ended) {
    let inline = shared.config.limits.payload_bytes as usize;
    match end.report {
        Report::Value(Payload { codec, body, blob }) if body.len() > inline => {
            let shared = shared.clone();
            tokio::spawn(async move {
                let blob = match blob {
                    Some(blob) => blob,
                    None => super::name_in_steps(&body).await,
                };
                let report = match carrier::upload(&shared, blob, body).await {
                    Ok(()) => {
                        Report::Value(Payload { codec, body: Bytes::new(), blob: Some(blob) })
                    }
                    Err(error) => Report::Crashed(format!("its result: {error}")),
                };
                tell(&shared, Ended { report, ..end });
            });
        }
        Report::Value(Payload { codec, body, blob: Some(_) }) => {
            let body = Bytes::copy_from_slice(&body);
            tell(shared, Ended { report: Report::Value(Payload::inline(codec, body)), ..end });
        }
        _ => tell(shared, end),
    }
}

fn tell(shared: &Shared, end: Ended) {
    shared.tell(Input::Core(Event::AttemptEnded(end)));
}
