//! Decides which HTTP requests are answered: only those that are addressed to this machine and do not come from
//! another site's page, and that either read or have the secret for actions.
//!
//! Browsers do not let a page of another site read these answers, unless the site's own name resolves to this machine
//! (DNS rebinding). In that case the browser sends the site's name as the host, and this guard refuses it.

use hyper::header::HOST;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode, Version};
use std::net::{IpAddr, Ipv6Addr};
use subtle::ConstantTimeEq;

/// The paths of health checks.
pub(crate) const HEALTH: [&str; 2] = ["/healthz", "/readyz"];

/// The host names that a request may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    /// `localhost` or an IP address, which DNS cannot redirect.
    Loopback,
    Any,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    pub status: StatusCode,
    /// What the user should do, in one sentence.
    pub remedy: &'static str,
}

/// Refuses requests that are not meant for this server. Actions need its `key`.
pub(crate) fn check(request: &Parts, names: Names, key: Option<&str>) -> Result<(), Refused> {
    // HAProxy's checks use OPTIONS unless they are told otherwise.
    let is_check = request.method == Method::OPTIONS && HEALTH.contains(&request.uri.path());
    let key = key.filter(|_| request.method == Method::POST && request.uri.path() == "/act");
    if !is_check && key.is_none() && ![Method::GET, Method::HEAD].contains(&request.method) {
        let remedy = "this server is for reading only: GET or HEAD";
        return Err(Refused { status: StatusCode::METHOD_NOT_ALLOWED, remedy });
    }
    let mut hosts = request.headers.get_all(HOST).iter();
    let host = hosts.next().and_then(|host| host.to_str().ok());
    // Health checks of load balancers use HTTP/1.0 without a host; browsers always send one.
    let is_probe = host.is_none() && request.version == Version::HTTP_10;
    let ours = is_probe || host.is_some_and(|host| names == Names::Any || is_ours(host));
    if !ours || hosts.next().is_some() {
        let remedy =
            "name this machine by its address or as localhost, e.g. http://127.0.0.1:PORT/";
        return Err(Refused { status: StatusCode::FORBIDDEN, remedy });
    }
    let header = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
    // Browsers send these headers. Following a link from another site to the page itself is allowed.
    let foreign = matches!(header("sec-fetch-site"), Some("cross-site" | "same-site"));
    let follows = request.uri.path() == "/" && header("sec-fetch-mode") == Some("navigate");
    if foreign && !follows && names == Names::Loopback {
        let remedy = "pages of other sites may not read this one";
        return Err(Refused { status: StatusCode::FORBIDDEN, remedy });
    }
    let Some(key) = key else { return Ok(()) };
    let origin = header("origin").and_then(|origin| origin.strip_prefix("http://"));
    let is_own = origin.is_some() && origin == host;
    let given = header("x-hustings-key").unwrap_or_default();
    let remedy = if !is_own || header("sec-fetch-site").is_some_and(|site| site != "same-origin") {
        "only this page's own buttons may do that"
    } else if !bool::from(given.as_bytes().ct_eq(key.as_bytes())) {
        "open the page at the whole address that its script printed, with #key="
    } else {
        return Ok(());
    };
    Err(Refused { status: StatusCode::FORBIDDEN, remedy })
}

/// True for `localhost` or an IP address, with or without a port.
fn is_ours(host: &str) -> bool {
    if let Some(rest) = host.strip_prefix('[') {
        let Some((address, port)) = rest.split_once(']') else { return false };
        let port = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
        return port && address.parse::<Ipv6Addr>().is_ok();
    }
    let (name, port) = host.split_once(':').map_or((host, true), |(n, port)| (n, is_port(port)));
    port && (name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok())
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn status(method: &str, path: &str, headers: &[(&str, &str)], names: Names) -> u16 {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        check(&parts, names, None).map_or_else(|refused| refused.status.as_u16(), |()| 200)
    }

    #[test]
    fn only_hosts_that_no_dns_can_turn_are_ours() {
        let check = |host: &str, expected: bool| assert_eq!(is_ours(host), expected, "{host:?}");
        for ours in ["localhost", "LocalHost:80", "127.0.0.1", "10.0.0.1:9", "[::1]", "[::1]:9464"]
        {
            check(ours, true);
        }
        let others = [
            "",
            "evil.example",
            "evil.example:80",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
        ];
        for other in others.into_iter().chain(["localhost:", "localhost:99999", "[::1", "[evil]:1"])
        {
            check(other, false);
        }
    }

    #[test]
    fn what_changes_something_or_comes_from_elsewhere_is_refused() {
        let here = ("host", "127.0.0.1:1");
        for method in ["POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "CONNECT"] {
            assert_eq!(status(method, "/", &[here], Names::Loopback), 405, "{method}");
        }
        let check = |path: &str, headers: &[(&str, &str)], expected: u16| {
            assert_eq!(
                status("GET", path, headers, Names::Loopback),
                expected,
                "{path} {headers:?}"
            );
        };
        for path in HEALTH {
            assert_eq!(status("OPTIONS", path, &[here], Names::Loopback), 200, "{path}");
            assert_eq!(status("POST", path, &[here], Names::Loopback), 405, "{path}");
        }
        check("/", &[here], 200);
        check("/", &[], 403);
        check("/", &[here, here], 403);
        let mut probe =
            Request::get("/").version(Version::HTTP_10).body(()).unwrap().into_parts().0;
        assert!(super::check(&probe, Names::Loopback, None).is_ok());
        probe.headers.insert(HOST, "evil.example".parse().unwrap());
        assert!(super::check(&probe, Names::Loopback, None).is_err());
        check("/events", &[here, ("sec-fetch-site", "same-origin")], 200);
        check("/events", &[here, ("sec-fetch-site", "cross-site")], 403);
        check("/", &[here, ("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")], 200);
        check("/", &[here, ("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors")], 403);
        assert_eq!(status("GET", "/metrics", &[("host", "n1.example:9464")], Names::Any), 200);
    }
}
