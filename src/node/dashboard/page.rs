//! The dashboard of a node: answers the page's requests for events, tasks, failures and explanations.

use super::answer::{self, Answer, JSON};
use super::feed::{Feed, Viewer};
use super::server::Line;
use super::trouble::{self, Parameters, Texts, Trouble, task_id};
use super::{events, files};
use crate::client::json;
use crate::client::words;
use crate::clock::Clock;
use crate::platform::lock;
use axum::extract::State;
use axum::routing::{MethodRouter, get};
use axum::{Extension, Router};
use bytes::Bytes;
use futures::StreamExt;
use hustings_core::error::Error;
use hyper::{StatusCode, Uri};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Maximum number of tasks in one list.
const LISTED: u32 = 100;
/// Longest time for the cluster to answer a request.
const ASK_TTL: Duration = Duration::from_secs(5);
/// Viewers share an answer about trouble for this long, in microseconds.
const SHARED_US: u64 = 3_000_000;

/// What the page knows by itself.
#[derive(Clone, Debug)]
pub(crate) struct About {
    /// What it tells of failed tasks.
    pub(crate) texts: Texts,
    /// The command that starts a node again, with `{name}` and `{host}`.
    pub start: Option<String>,
}

/// Answers browsers.
struct Page {
    feed: Arc<Feed>,
    texts: Texts,
    /// The last answer about the trouble of all tasks, and when it came. All viewers share it, since it costs the
    /// leader more than other questions.
    trouble: Mutex<Option<(u64, Told)>>,
}

/// A page for one node. With TLS, it connects to the cluster with the certificate in `tls`.
pub(super) fn start(address: String, tls: Option<PathBuf>, about: About) -> Router {
    let About { texts, start } = about;
    // Answers also where nobody leads, since then somebody has to start nodes.
    let about = json!({ "start": start, "tls": tls.is_some(), "texts": texts >= Texts::All });
    let feed = Feed::start(address, tls, texts);
    let page = Arc::new(Page { feed, texts, trouble: Mutex::default() });
    routes(get(question).with_state(page.clone()))
        .route("/about", get(async move || answer::whole(JSON, about.to_string())))
        .route("/events", get(stream).with_state(page))
}

/// The files, and a path for each question about tasks, which `question` answers.
pub(super) fn routes(question: MethodRouter) -> Router {
    let questions = ["tasks", "why"].into_iter().chain(trouble::QUESTIONS);
    questions.fold(files::routes(), |all, what| all.route(&format!("/{what}"), question.clone()))
}

async fn question(State(page): State<Arc<Page>>, uri: Uri) -> Answer {
    let told = match (&uri.path()[1..], uri.query().unwrap_or("")) {
        ("trouble", "") => shared_trouble(&page).await,
        (what, query) => ask(&page.feed, what, query, page.texts).await,
    };
    match told {
        Ok(json) => answer::whole(JSON, json),
        Err((status, problem)) => answer::sentence(status, problem),
    }
}

async fn stream(State(page): State<Arc<Page>>, Extension(line): Extension<Arc<Line>>) -> Answer {
    let next = |mut viewer: Viewer| async move { Some((viewer.news().await, viewer)) };
    let news = page.feed.seat().map(|viewer| futures::stream::unfold(viewer, next).boxed());
    events::stream(news, line)
}

/// JSON, or why there is none.
type Told = Result<Bytes, (StatusCode, String)>;

async fn ask(feed: &Arc<Feed>, what: &str, query: &str, texts: Texts) -> Told {
    match find(feed, what, query, texts).await {
        Ok(told) => Ok(told.to_string().into()),
        Err(error @ Error::Config { .. }) => Err((StatusCode::BAD_REQUEST, error.to_string())),
        Err(error @ Error::TaskNotFound { .. }) => Err((StatusCode::NOT_FOUND, error.to_string())),
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
    }
}

async fn find(feed: &Arc<Feed>, what: &str, query: &str, texts: Texts) -> Result<Value, Error> {
    match what {
        "tasks" => {
            let state = parameter(query, "state").filter(|word| !word.is_empty());
            let state = state.map(words::state).transpose()?;
            let only = &trouble::names(&parameters(query), texts)?;
            let list = feed
                .ask(async |client| client.find_tasks(state, only, (LISTED, false), ASK_TTL).await)
                .await?;
            let tasks: Vec<_> =
                list.tasks.iter().map(|task| trouble::listed(task, texts)).collect();
            Ok(json!({ "tasks": tasks, "total": list.total }))
        }
        "why" => {
            let task = parameter(query, "task").and_then(task_id);
            let task =
                task.ok_or_else(|| Error::config("task", "give the id of a task, a UUID"))?;
            let mut told = feed.ask(async |client| client.explain(task, ASK_TTL).await).await?;
            trouble::hide(&mut told, texts);
            Ok(json::explanation(&told))
        }
        "trouble" if query.is_empty() => {
            let (all, terms) = (&Parameters::new(), (texts, ASK_TTL));
            let trouble = feed.ask(async |client| Trouble::ask(&client, all, terms).await).await?;
            let answer = json!(trouble);
            lock(&feed.problems).note_tasks(trouble);
            Ok(answer)
        }
        _ => {
            let (given, terms) = (&parameters(query), (texts, ASK_TTL));
            feed.ask(async |client| trouble::answer(&client, what, given, terms).await).await
        }
    }
}

async fn shared_trouble(page: &Page) -> Told {
    // Others that ask meanwhile wait here for the same answer.
    let mut last = page.trouble.lock().await;
    if let Some((at_us, told)) = &*last
        && Clock::wall_us().abs_diff(*at_us) < SHARED_US
    {
        return told.clone();
    }
    let told = ask(&page.feed, "trouble", "", page.texts).await;
    *last = Some((Clock::wall_us(), told.clone()));
    told
}

/// The value of a query parameter. It is not unescaped, since ids and names need no escapes.
fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').filter_map(|pair| pair.split_once('=')).find(|(n, _)| *n == name).map(|p| p.1)
}

/// All parameters, unescaped as forms are (WHATWG URL, section 5.1).
pub(super) fn parameters(query: &str) -> Parameters {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_and_ids_are_read_as_they_stand() {
        assert_eq!(parameter("a=1&task=x&task=y", "task"), Some("x"));
        assert_eq!(parameter("task", "task"), None);
        for (given, text) in
            [("a+b%2Bc", "a b+c"), ("%C3%A9%", "é%"), ("%zz%+1", "%zz% 1"), ("%FF", "\u{fffd}")]
        {
            assert_eq!(parameters(&format!("a&search={given}"))["search"], text, "{given}");
        }
        let text = "0199c1f0-1d2b-7abc-8def-0123456789ab";
        assert_eq!(task_id(text).map(|id| id.to_string()).as_deref(), Some(text));
        for bad in [
            "",
            "-",
            "0199c1f0",
            "0199c1f01d2b7abc8def0123456789ab",
            "+199c1f0-1d2b-7abc-8def-0123456789ab",
        ] {
            assert_eq!(task_id(bad), None, "{bad:?}");
        }
    }
}
