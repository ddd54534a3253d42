//! HTTP answers and their common headers.

use super::guard::Refused;
use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use std::convert::Infallible;

pub(crate) type Body = BoxBody<Bytes, Infallible>;
pub(crate) type Answer = Response<Body>;

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
pub(crate) const JSON: &str = "application/json";

/// Security headers: no content from other sites, no inline scripts, no frames.
const GUARDS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("x-frame-options", "DENY"),
];

/// An answer with status 200 and this content type.
pub(crate) fn whole(kind: &'static str, body: impl Into<Bytes>) -> Answer {
    of(StatusCode::OK, kind, Full::new(body.into()).boxed())
}

/// An answer with one sentence of text.
pub(crate) fn sentence(status: StatusCode, text: impl Into<String>) -> Answer {
    let mut text = text.into();
    text.push('\n');
    of(status, TEXT, Full::new(Bytes::from(text)).boxed())
}

/// The answer to a request that the guard refused.
pub(crate) fn refusal(refused: Refused) -> Answer {
    let mut answer = sentence(refused.status, refused.remedy);
    if refused.status == StatusCode::METHOD_NOT_ALLOWED {
        answer.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    answer
}

/// A 404 answer; `known` names the existing paths.
pub(crate) fn not_found(known: &str) -> Answer {
    sentence(StatusCode::NOT_FOUND, format!("nothing is here; there is {known}"))
}

/// An answer with this status and content type.
pub(crate) fn of(status: StatusCode, kind: &'static str, body: Body) -> Answer {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    for (name, value) in GUARDS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    answer
}
