//! The files of the dashboard.

use super::answer;
use axum::Router;
use axum::routing::get;

/// The page's JavaScript module; the notebook widget uses it too. Its parts are one text, since a widget has only one.
/// `view.js` comes last, because it begins to draw.
pub const MODULE: &str = concat!(
    include_str!("page/trouble.js"),
    include_str!("page/task.js"),
    include_str!("page/work.js"),
    include_str!("page/classroom.js"),
    include_str!("page/view.js")
);
/// The page's style sheet; the notebook widget uses it too.
pub const STYLE: &str = concat!(
    include_str!("page/view.css"),
    include_str!("page/trouble.css"),
    include_str!("page/work.css"),
    include_str!("page/classroom.css")
);
const DOCUMENT: &str = include_str!("page/index.html");
const ICON: &str = include_str!("page/icon.svg");

/// The files, and status 404 for all other paths.
pub(super) fn routes() -> Router {
    let file =
        |kind: &'static str, text: &'static str| get(async move || answer::whole(kind, text));
    Router::new()
        .route("/", file("text/html; charset=utf-8", DOCUMENT))
        .route("/view.js", file("text/javascript; charset=utf-8", MODULE))
        .route("/view.css", file("text/css; charset=utf-8", STYLE))
        .route("/icon.svg", file("image/svg+xml", ICON))
        .fallback(async || answer::not_found("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_nothing_inline_and_builds_text_only() {
        for inline in
            ["<style", "style=", "onclick", "onload", "javascript:", "http://", "https://"]
        {
            assert!(!DOCUMENT.contains(inline), "{inline}");
        }
        assert_eq!(DOCUMENT.matches("<script").count(), 1);
        assert!(DOCUMENT.contains("<script type=\"module\" src=\"/view.js\"></script>"));
        let builds = [
            "innerHTML",
            "outerHTML",
            "insertAdjacentHTML",
            "document.write",
            "eval(",
            "Function(",
        ];
        for markup in builds {
            assert!(!MODULE.contains(markup), "{markup}");
        }
    }
}
