//! The log filter of native code, from `HUSTINGS_LOG`. For example `info` or
//! `warn,hustings.node.rpc=debug,openraft=info`.
//!
//! A rule applies to its logger and all loggers below it; the longest matching rule counts. The prefix `hustings.` may
//! be omitted. Messages of libraries are logged only if a rule names the library.

use hustings_core::error::{Error, Result};
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// Maximum number of rules in one text.
pub(crate) const MAX_RULES: usize = 64;
/// The root of all loggers of this product.
pub(crate) const ROOT: &str = "hustings";
/// Modules and their loggers; the first match counts. Users configure loggers by name, so a module that moves keeps its
/// logger.
const LOGGERS: &[(&str, &str)] = &[
    ("hustings_node::driver", "hustings.node.task_loop"),
    ("hustings_node::net::acceptor", "hustings.node.rpc.doorway"),
    ("hustings_node::net", "hustings.node.rpc"),
    ("hustings_node::services::enrolment", "hustings.node.rpc.enrolment_service"),
    ("hustings_node::services::runner_socket", "hustings.node.rpc.task_door"),
    ("hustings_node::spans", "hustings.node.observe.spans"),
    ("hustings_node::tls", "hustings.node.security"),
    ("hustings_node", "hustings.node"),
];

/// Each name in the rules ends with a dot, so that the rule for `node.rpc` does not apply to `node.rpcs`.
#[derive(Clone, Debug, PartialEq)]
pub struct Filter {
    ours: Targets,
    libraries: Targets,
}

impl Filter {
    /// Parses a filter; an empty text logs INFO and above of this product.
    pub fn parse(text: &str) -> Result<Self> {
        let mut ours = Targets::new().with_target(format!("{ROOT}."), LevelFilter::INFO);
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        for (count, part) in parts.enumerate() {
            if count >= MAX_RULES {
                return Err(Error::config("HUSTINGS_LOG", format!("more than {MAX_RULES} rules")));
            }
            let (logger, level) = part.split_once('=').unwrap_or((ROOT, part));
            ours = ours.with_target(logger_of(logger.trim()) + ".", verbosity(level.trim())?);
        }
        // Loggers of libraries are below `hustings` by name, but its rule does not apply to them.
        let libraries = ours.clone().with_target(format!("{ROOT}."), LevelFilter::OFF);
        Ok(Filter { ours, libraries })
    }

    /// True if `target`, which is a module path, logs at `level`.
    pub(crate) fn allows(&self, target: &str, level: &Level) -> bool {
        let rules = if target.starts_with(ROOT) { &self.ours } else { &self.libraries };
        rules.would_enable(&(logger_of(target) + "."), level)
    }

    /// The highest verbosity of all rules. Events above it need no further check.
    pub fn most(&self) -> LevelFilter {
        self.ours.iter().map(|(_, verbosity)| verbosity).max().unwrap_or(LevelFilter::OFF)
    }
}

/// The logger for a module path, such as `hustings.node.membership`, or `hustings.openraft.core` for a library.
pub(crate) fn logger_of(target: &str) -> String {
    let named = |(module, logger): &(&str, &str)| {
        target.strip_prefix(module).map(|rest| format!("{logger}{rest}"))
    };
    let dotted = LOGGERS.iter().find_map(named).as_deref().unwrap_or(target).replace("::", ".");
    match dotted == ROOT || dotted.starts_with("hustings.") {
        true => dotted,
        false => format!("{ROOT}.{dotted}"),
    }
}

/// The highest level of detail to log, by its name.
fn verbosity(word: &str) -> Result<LevelFilter> {
    match word.to_lowercase().as_str() {
        "off" => Ok(LevelFilter::OFF),
        "error" => Ok(LevelFilter::ERROR),
        "warning" | "warn" => Ok(LevelFilter::WARN),
        "info" => Ok(LevelFilter::INFO),
        "debug" => Ok(LevelFilter::DEBUG),
        "trace" | "all" => Ok(LevelFilter::TRACE),
        _ => {
            let shown: String = word.escape_default().take(40).collect();
            let problem = format!(
                "\"{shown}\" is no level; give off, error, warning, info, debug or trace, alone or as \
                 logger=level, separated by commas"
            );
            Err(Error::config("HUSTINGS_LOG", problem))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Filter {
        fn verbosity(&self, target: &str) -> LevelFilter {
            let levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
            levels.into_iter().find(|level| self.allows(target, level)).into()
        }
    }

    #[test]
    fn the_longest_rule_that_fits_decides() {
        let filter =
            Filter::parse("warn, node.transport=debug,hustings::node::transport::links=off");
        let filter = filter.unwrap();
        for (target, expected) in [
            ("hustings", LevelFilter::WARN),
            ("hustings::core", LevelFilter::WARN),
            ("hustings::node::transport::server", LevelFilter::DEBUG),
            ("hustings::node::transporter", LevelFilter::WARN),
            ("hustings::node::transport::links", LevelFilter::OFF),
            ("openraft::core", LevelFilter::OFF),
        ] {
            assert_eq!(filter.verbosity(target), expected, "{target}");
        }
        assert_eq!(filter.most(), LevelFilter::DEBUG);
    }

    #[test]
    fn modules_log_under_their_released_names() {
        assert_eq!(logger_of("hustings_node::net::access"), "hustings.node.rpc.access");
        assert_eq!(logger_of("hustings_node::membership"), "hustings.node.membership");
        let filter = Filter::parse("node.rpc=debug").unwrap();
        assert_eq!(filter.verbosity("hustings_node::net::acceptor"), LevelFilter::DEBUG);
        assert_eq!(filter.verbosity(module_path!()), LevelFilter::INFO);
    }

    #[test]
    fn libraries_are_heard_where_they_are_named() {
        let filter = Filter::parse("off,openraft=Info").unwrap();
        assert_eq!(filter.verbosity("openraft::core::raft_core"), LevelFilter::INFO);
        assert_eq!(filter.verbosity("tonic"), LevelFilter::OFF);
        assert_eq!(filter.verbosity("hustings::node"), LevelFilter::OFF);
        assert_eq!(Filter::parse("").unwrap().verbosity("hustings::node"), LevelFilter::INFO);
        assert_eq!(Filter::parse(" , ").unwrap(), Filter::parse("info").unwrap());
    }

    #[test]
    fn what_is_no_level_is_named() {
        let error = Filter::parse("info,node=loud").unwrap_err().to_string();
        assert!(error.contains("HUSTINGS_LOG") && error.contains("\"loud\""), "{error}");
        let many = vec!["a=info"; MAX_RULES + 1].join(",");
        assert!(Filter::parse(&many).is_err());
    }
}
