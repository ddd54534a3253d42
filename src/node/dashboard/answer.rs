//! HTTP answers and their common headers.

use super::guard::Refused;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{ALLOW, CONTENT_TYPE};

pub(crate) type Answer = Response;

pub(crate) const JSON: &str = "application/json";

/// Security headers: no content from other sites, no inline scripts, no frames, no caches.
pub(crate) const GUARDS: [(&str, &str); 7] = [
    ("cache-control", "no-store"),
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
    let body: Bytes = body.into();
    ([(CONTENT_TYPE, kind)], body).into_response()
}

/// An answer with one sentence of text.
pub(crate) fn sentence(status: StatusCode, text: impl Into<String>) -> Answer {
    let text: String = text.into();
    (status, text + "\n").into_response()
}

/// The answer to a request that the guard refused.
pub(crate) fn refusal(refused: Refused) -> Answer {
    let allow =
        (refused.status == StatusCode::METHOD_NOT_ALLOWED).then_some([(ALLOW, "GET, HEAD")]);
    (allow, sentence(refused.status, refused.remedy)).into_response()
}

/// A 404 answer; `known` names the existing paths.
pub(crate) fn not_found(known: &str) -> Answer {
    sentence(StatusCode::NOT_FOUND, format!("nothing is here; there is {known}"))
}
