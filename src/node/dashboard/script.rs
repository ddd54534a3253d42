//! The dashboard of a script's own cluster. The page's requests and the actions of its buttons are passed to the
//! script, which alone knows the faults that it has injected. It listens only on loopback, for the allowed users.

use super::answer::{self, Answer, JSON};
use super::feed::VIEWERS;
use super::guard::Names;
use super::server::{self, CONNECTIONS, Line, Site};
use super::{events, page};
use crate::net::allowed_users::AllowedUsers;
use crate::platform::{lock, spawn};
use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Extension, Router};
use futures::StreamExt;
use futures::stream::BoxStream;
use hustings_core::error::{Error, Result};
use hyper::{StatusCode, Uri};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;

/// Maximum size of the body of an action.
pub const MAX_ACTION_BYTES: usize = 4_096;
/// Time between two messages to a viewer.
const NEWS_EVERY: Duration = Duration::from_millis(400);

/// JSON, or the text of an error.
type Reply = Result<String, String>;

/// A request that the script must answer.
pub struct Question {
    /// The path without its slash, or `news`. News have a `position`, which the next question for news repeats.
    pub what: String,
    /// A JSON object.
    pub parameters: String,
    pub reply: oneshot::Sender<Reply>,
}

/// The script's end of the server.
pub struct ScriptServer {
    pub address: String,
    questions: tokio::sync::Mutex<mpsc::Receiver<Question>>,
    closing: Semaphore,
    listener: Mutex<Option<JoinHandle<()>>>,
}

impl ScriptServer {
    /// Serves at `port`, or at a free port for 0. Without a `key` there are no actions.
    pub async fn start(port: u16, key: Option<String>) -> Result<Self> {
        let users = AllowedUsers::from_environment()?;
        let wanted = format!("127.0.0.1:{port}");
        let failed =
            |e: std::io::Error| Error::Bind { address: wanted.clone(), reason: e.to_string() };
        let listener = TcpListener::bind(&wanted).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?.to_string();
        let (script, questions) = mpsc::channel(CONNECTIONS);
        let page = ScriptPage { script, viewers: Arc::new(Semaphore::new(VIEWERS)) };
        let site = Site { routes: page.routes(), action_key: key };
        let listener = Some(spawn(server::serve(listener, site, Names::Loopback, users))).into();
        Ok(ScriptServer {
            address,
            questions: questions.into(),
            closing: Semaphore::new(0),
            listener,
        })
    }

    /// The next question; `None` after `at_most`, or once the server is closed.
    pub async fn next(&self, at_most: Duration) -> Option<Question> {
        tokio::select! { biased;
            _ = self.closing.acquire() => None,
            question = async { self.questions.lock().await.recv().await } => question,
            () = tokio::time::sleep(at_most) => None,
        }
    }

    /// Frees the port and ends the streams of the viewers.
    pub async fn close(&self) {
        self.closing.close();
        let listener = lock(&self.listener).take();
        if let Some(listener) = listener {
            listener.abort();
            let _ = listener.await;
        }
        let mut questions = self.questions.lock().await;
        questions.close();
        while questions.recv().await.is_some() {}
    }
}

#[derive(Clone)]
struct ScriptPage {
    script: mpsc::Sender<Question>,
    viewers: Arc<Semaphore>,
}

impl ScriptPage {
    fn routes(self) -> Router {
        let question = get(Self::question).with_state(self.clone());
        let act = post(Self::act).get(async || answer::not_found("/")).with_state(self.clone());
        let events = get(async move |Extension(line)| events::stream(self.news(), line));
        let routes = page::routes(question.clone());
        routes.route("/about", question).route("/act", act).route("/events", events)
    }

    async fn question(State(this): State<Self>, uri: Uri) -> Answer {
        let parameters = page::parameters(uri.query().unwrap_or_default());
        respond(this.ask(&uri.path()[1..], json!(parameters)).await)
    }

    async fn ask(&self, what: &str, parameters: Value) -> Reply {
        let (reply, replied) = oneshot::channel();
        let question =
            Question { what: what.to_owned(), parameters: parameters.to_string(), reply };
        // A question that cannot be sent is dropped, which ends the wait.
        let _ = self.script.send(question).await;
        replied.await.unwrap_or_else(|_| Err("the script did not answer".to_owned()))
    }

    async fn act(State(this): State<Self>, line: Extension<Arc<Line>>, body: Body) -> Answer {
        let Ok(body) = to_bytes(body, MAX_ACTION_BYTES).await else {
            let text = format!("send at most {MAX_ACTION_BYTES} bytes");
            return answer::sentence(StatusCode::PAYLOAD_TOO_LARGE, text);
        };
        // Restarts of nodes may take longer than other answers.
        line.stream();
        match serde_json::from_slice(&body) {
            Ok(action @ Value::Object(_)) => respond(this.ask("act", action).await),
            Ok(_) => {
                answer::sentence(StatusCode::BAD_REQUEST, r#"send {"action": ..., "node": ...}"#)
            }
            Err(error) => respond(Err(error.to_string())),
        }
    }

    /// The messages for one more viewer, unless there are too many.
    fn news(self) -> Option<BoxStream<'static, String>> {
        let seat = self.viewers.clone().try_acquire_owned().ok()?;
        let next = |(page, seat, position): (Self, _, Value)| async move {
            if !position.is_null() {
                tokio::time::sleep(NEWS_EVERY).await;
            }
            let news = page.ask("news", json!({ "position": position })).await.ok()?;
            let position = serde_json::from_str::<Value>(&news).ok()?.get("position")?.clone();
            Some((news, (page, seat, position)))
        };
        Some(futures::stream::unfold((self, seat, Value::Null), next).boxed())
    }
}

fn respond(reply: Reply) -> Answer {
    match reply {
        Ok(json) => answer::whole(JSON, json),
        Err(problem) => answer::sentence(StatusCode::CONFLICT, problem),
    }
}
