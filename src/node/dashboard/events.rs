//! Sends news to a viewer as server-sent events (WHATWG HTML, section 9.2).

use super::answer::{self, Answer};
use super::feed::VIEWERS;
use super::server::Line;
use crate::platform::spawn;
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use futures::StreamExt;
use futures::stream::BoxStream;
use hyper::StatusCode;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// A viewer is disconnected if it takes longer than this for one message.
const SLOW: Duration = Duration::from_secs(20);
/// A stream without news sends a comment this often, to keep the connection open.
const PULSE: Duration = Duration::from_secs(10);

/// The next message is taken from `news` only after the last one was sent. `None`: there are too many viewers.
pub(super) fn stream(news: Option<BoxStream<'static, String>>, line: Arc<Line>) -> Answer {
    let Some(mut news) = news else {
        let text = format!("{VIEWERS} viewers watch this page already");
        return answer::sentence(StatusCode::SERVICE_UNAVAILABLE, text);
    };
    line.stream();
    let (messages, taken) = mpsc::channel(1);
    spawn(async move {
        loop {
            let message = tokio::select! {
                biased;
                () = messages.closed() => None,
                news = news.next() => news.map(|news| Event::default().data(news)),
                () = tokio::time::sleep(PULSE) => Some(Event::DEFAULT_KEEP_ALIVE),
            };
            let Some(message) = message else { return };
            if tokio::time::timeout(SLOW, messages.send(message)).await.is_err() {
                return line.cut();
            }
        }
    });
    Sse::new(ReceiverStream::new(taken).map(Ok::<_, Infallible>)).into_response()
}
