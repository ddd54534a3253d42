//! The rules that every file must follow. Each function returns the violations; none prints anything.

use super::code::{Code, body, words};

/// Columns of a line of code.
pub const COLUMNS: usize = 100;
/// Columns of a line that contains only a comment or a long literal.
pub const PROSE_COLUMNS: usize = 120;

/// A violation with its place.
#[derive(Debug, PartialEq, Eq)]
pub struct Breach {
    /// `path:line`, or `path`.
    pub place: String,
    /// What is wrong, and what would be right.
    pub problem: String,
}

fn breach(path: &str, line: usize, problem: impl Into<String>) -> Breach {
    let place = if line == 0 { path.to_owned() } else { format!("{path}:{line}") };
    Breach { place, problem: problem.into() }
}

/// Names that code below `room` must not use, except below the `except` paths.
struct Wall {
    room: &'static str,
    except: &'static [&'static str],
    names: &'static [&'static str],
    reason: &'static str,
}

const CORE_SIBLINGS: &str = "siblings in core do not know each other; the engine connects them";

/// The folders that know the scheduler's extensions only through `hooks.rs`.
pub const BASE_FOLDERS: [&str; 2] = ["src/core/scheduler/assign/", "src/core/scheduler/steal/"];
const THROUGH_HOOKS: &str = "assignment and stealing know extensions only through hooks.rs";

/// The modules of extensions, and what they have added to types of the base. [`extension_methods`] finds the rest.
const OF_EXTENSIONS: &[&str] = &[
    "extensions",
    "explain",
    "diagnoses",
    // Limits and keys.
    ".limit",
    ".limited",
    "is_limited",
    "limited_keys",
    "has_rate",
    ".dedup_key",
    ".given_id",
    ".replaced",
    // Large values.
    "crate::values",
    ".blob",
    ".blobs",
    "blobs_bytes",
    "own_blob",
    "has_blobs",
    "has_large_arguments",
    "has_large_inputs",
    "frees_room",
    "uses_store",
    // Shared runners, copies, successors.
    ".share",
    ".shares",
    "Share",
    ".concurrency",
    ".copy",
    ".idempotent",
    "Copied",
    "AssignAfter",
    ".inputs",
    // Workflows, the cache, schedules, pauses.
    ".workflow",
    "is_paused_workflow",
    "is_suspended",
    "journal_of",
    ".cache",
    ".schedules",
    ".paused",
];

/// `Cargo.toml` keeps the crates apart. These rules cover what it cannot.
const WALLS: &[Wall] = &[
    Wall {
        room: "src/core/",
        except: &["src/core/proto.rs"],
        names: &[
            "tokio",
            "tonic",
            "prost",
            "openraft",
            "rand::rng",
            "rand::random",
            "thread_rng",
            "OsRng",
            "SysRng",
            "from_os_rng",
            "std::fs",
            "std::thread",
            "std::net",
            "std::process",
            "std::env",
            "Instant",
            "SystemTime",
            "async",
        ],
        reason: "core decides: no files, sockets, threads, clock or randomness of its own",
    },
    Wall {
        room: "src/core/",
        except: &[],
        names: &["HashMap", "HashSet"],
        reason: "iteration order would differ between runs; use BTreeMap or BTreeSet",
    },
    Wall {
        room: "src/core/election/",
        except: &[],
        names: &["crate::scheduler", "crate::worker", "ClusterState"],
        reason: CORE_SIBLINGS,
    },
    Wall {
        room: "src/core/state/",
        except: &[],
        names: &["crate::election", "crate::scheduler", "crate::worker"],
        reason: CORE_SIBLINGS,
    },
    Wall {
        room: "src/core/scheduler/",
        except: &[],
        names: &["crate::election", "crate::worker"],
        reason: CORE_SIBLINGS,
    },
    Wall { room: BASE_FOLDERS[0], except: &[], names: OF_EXTENSIONS, reason: THROUGH_HOOKS },
    Wall { room: BASE_FOLDERS[1], except: &[], names: OF_EXTENSIONS, reason: THROUGH_HOOKS },
    Wall {
        room: "src/core/worker/",
        except: &[],
        names: &["crate::election", "crate::scheduler"],
        reason: CORE_SIBLINGS,
    },
    Wall {
        room: "src/node/",
        except: &[
            "src/node/client/",
            "src/node/driver/intake.rs",
            "src/node/driver/sessions.rs",
            "src/node/driver/upstream.rs",
            "src/node/driver/worker_links.rs",
            "src/node/membership/admission.rs",
            "src/node/membership/envelope.rs",
            "src/node/net/",
            "src/node/proto.rs",
            "src/node/services/",
        ],
        names: &["prost", "crate::proto", "tonic"],
        reason: "gRPC stays in the files that serve or make calls; others use hustings_core::proto",
    },
    Wall {
        room: "src/",
        except: &["src/node/platform/"],
        names: &[
            "libc",
            "rustix",
            "std::os",
            "target_os",
            "target_env",
            "cfg(unix",
            "cfg(windows",
            "System::Linux",
            "System::Mac",
            "System::Windows",
        ],
        reason: "only node/platform/ differs between operating systems",
    },
    Wall {
        room: "src/sim/",
        except: &[],
        names: &["std::thread", "spawn_blocking"],
        reason: "simulated code has no threads",
    },
    Wall {
        room: "src/python/",
        except: &[],
        names: &["hustings_node::proto"],
        reason: "python converts and forwards",
    },
];

/// The modules of the node crate. Each imports only modules of earlier rows, so there is no cycle.
const NODE_LAYERS: &[&[&str]] = &[
    &["platform"],
    &["proto", "clock", "histogram", "outcome_kinds"],
    &["content", "load", "log", "registry", "tls"],
    &["net", "storage", "runner"],
    &["external"],
    &["client", "raft"],
    &["blobs"],
    &["driver"],
    &["membership", "spans"],
    &["conditions", "metrics", "shutdown", "upkeep", "disk_watch", "loop_watch", "peer_watch"],
    &["services", "dashboard"],
    &["options"],
    &["listeners"],
    &["startup"],
    &["node"],
];

/// File names that say nothing.
const EMPTY_NAMES: &[&str] = &["utils", "util", "helpers", "helper", "manager", "common", "misc"];
/// Unfinished work belongs in an issue.
const BANNED_WORDS: &[&str] = &["TODO", "FIXME", "XXX"];
/// Paths on a developer's machine.
const MACHINE_PATHS: &[&str] = &["/work/", "/home/", "/Users/", "/root/", "C:\\Users"];

/// All violations in one file.
pub fn inspect(path: &str, text: &str) -> Vec<Breach> {
    let mut found = names(path);
    found.extend(prose(path, text));
    if path.ends_with(".rs") && path.starts_with("src/") {
        let code = Code::of(text);
        found.extend(walls(path, &code));
        found.extend(layers(path, &code));
        found.extend(channels(path, &code));
        found.extend(opening(path, text, "//!"));
        found.extend(columns(path, text));
    }
    if path.ends_with(".py") {
        found.extend(opening(path, text, "\"\"\""));
        found.extend(columns(path, text));
    }
    found
}

fn names(path: &str) -> Vec<Breach> {
    let empty = |part: &&str| {
        let stem = part.split('.').next().unwrap_or(part).trim_start_matches('_');
        EMPTY_NAMES.contains(&stem)
    };
    let problem = |part: &str| format!("{part:?} says nothing; name the file after what it holds");
    path.split('/').find(empty).map(|part| breach(path, 0, problem(part))).into_iter().collect()
}

fn prose(path: &str, text: &str) -> Vec<Breach> {
    let mut found = Vec::new();
    // An image in a notebook is one long line of letters, which may contain any word by chance.
    let picture = |line: &str| path.ends_with(".ipynb") && line.contains("\"image/png\"");
    for (n, line) in text.lines().enumerate().filter(|(_, line)| !picture(line)) {
        for word in BANNED_WORDS.iter().filter(|word| !words(line, word).is_empty()) {
            found.push(breach(path, n + 1, format!("{word}: finish it or open an issue")));
        }
        for machine in MACHINE_PATHS.iter().filter(|machine| line.contains(**machine)) {
            found.push(breach(path, n + 1, format!("{machine} is a path of one machine")));
        }
    }
    found
}

fn walls(path: &str, code: &Code) -> Vec<Breach> {
    let mut found = Vec::new();
    for wall in WALLS.iter().filter(|wall| path.starts_with(wall.room)) {
        let spares_tests = wall.room == "src/" || wall.reason == THROUGH_HOOKS;
        if wall.except.iter().any(|except| path.starts_with(except))
            || (spares_tests && path.ends_with("tests.rs"))
        {
            continue;
        }
        for name in wall.names {
            for at in mentions(&code.text, name) {
                let line = code.text[..at].matches('\n').count() + 1;
                let problem = format!("`{name}` in {}: {}", wall.room, wall.reason);
                found.push(breach(path, line, problem));
            }
        }
    }
    found
}

/// The calls, in [`BASE_FOLDERS`], of methods that an extension adds to `Scheduler`. `files` has paths and texts.
pub fn extension_methods(files: &[(String, String)]) -> Vec<Breach> {
    let code_below = |folders: &[&str]| -> Vec<(&str, String)> {
        let is_below = |path: &str| folders.iter().any(|folder| path.starts_with(folder));
        let below = files.iter().filter(|(path, _)| is_below(path) && !path.ends_with("tests.rs"));
        below.map(|(path, text)| (path.as_str(), Code::of(text).text)).collect()
    };
    let mut methods = Vec::new();
    for (_, text) in code_below(&["src/core/scheduler/extensions/", "src/core/scheduler/explain/"])
    {
        for (open, end) in words(&text, "impl Scheduler").iter().filter_map(|at| body(&text, *at)) {
            let names = text[open..end].split(" fn ").skip(1);
            methods.extend(
                names
                    .filter_map(|rest| rest.split(['(', '<']).next())
                    .map(|name| format!(".{name}(")),
            );
        }
    }
    let mut found = Vec::new();
    for (path, text) in code_below(&BASE_FOLDERS) {
        for (at, call) in methods.iter().flat_map(|call| text.match_indices(call)) {
            let line = text[..at].matches('\n').count() + 1;
            found.push(breach(path, line, format!("`{call})`: {THROUGH_HOOKS}")));
        }
    }
    found
}

fn layers(path: &str, code: &Code) -> Vec<Breach> {
    let Some(inside) = path.strip_prefix("src/node/") else { return Vec::new() };
    let module = inside.split(['/', '.']).next().unwrap_or_default();
    let Some(layer) = NODE_LAYERS.iter().position(|row| row.contains(&module)) else {
        let is_root = ["lib", "build"].contains(&module);
        let unlisted = breach(path, 0, format!("`{module}` is in no row of NODE_LAYERS"));
        return (!is_root).then_some(unlisted).into_iter().collect();
    };
    // From a file of the module itself, this many `super` lead to the crate.
    let depth = inside.trim_end_matches("/mod.rs").split('/').count();
    let roots = ["crate".to_owned(), vec!["super"; depth].join("::")];
    let exported = ["Node", "NodeOptions", "Entry", "Enrolment", "ClientListener"];
    let later = NODE_LAYERS[layer..].iter().flat_map(|row| *row).chain(&exported);
    let mut found = Vec::new();
    for other in later.filter(|other| **other != module) {
        for at in roots.iter().flat_map(|root| mentions(&code.text, &format!("{root}::{other}"))) {
            let line = code.text[..at].matches('\n').count() + 1;
            found.push(breach(
                path,
                line,
                format!("`{other}` is not below `{module}` in NODE_LAYERS"),
            ));
        }
    }
    found
}

fn channels(path: &str, code: &Code) -> Vec<Breach> {
    let mut found = Vec::new();
    let line = |at: usize| code.text[..at].matches('\n').count() + 1;
    for at in words(&code.text, "select!") {
        let arms = body(&code.text, at).map_or("", |(open, end)| &code.text[open + 1..end]);
        if words(arms.trim_start(), "biased").first() != Some(&0) {
            found.push(breach(path, line(at), "select! without `biased;` polls in random order"));
        }
    }
    for at in mentions(&code.text, "tokio::sync::watch") {
        let problem = "tokio's watch wakes waiters in random order; use platform::watch";
        found.push(breach(path, line(at), problem));
    }
    found
}

/// Positions where the path `name` is used, also in groups: `a::{c, b}` contains `a::b`.
fn mentions(text: &str, name: &str) -> Vec<usize> {
    let mut found = words(text, name);
    if let Some((parent, child)) = name.rsplit_once("::") {
        let groups = words(text, &format!("{parent}::{{"));
        found.extend(groups.into_iter().filter(|at| {
            let group = body(text, *at).map_or("", |(open, end)| &text[open..end]);
            !words(group, child).is_empty()
        }));
    }
    found
}

fn opening(path: &str, text: &str, mark: &str) -> Option<Breach> {
    let first = text.trim_start().lines().next().unwrap_or("");
    // Other projects leave `__init__.py` empty, but here it is the public interface.
    let opens = first.trim_start_matches('r').starts_with(mark) && first.len() > mark.len() + 3;
    (!opens)
        .then(|| breach(path, 1, format!("opens without a {mark} sentence that says what it does")))
}

fn columns(path: &str, text: &str) -> Vec<Breach> {
    let mut found = Vec::new();
    for (n, line) in text.lines().enumerate() {
        let width = line.chars().count();
        let start = line.trim_start();
        let prose = ["//", "#"].iter().any(|mark| start.starts_with(mark));
        let literal = start.starts_with('"') || line.ends_with('\\');
        let limit = if prose || literal { PROSE_COLUMNS } else { COLUMNS };
        // Lines of diagrams cannot be wrapped.
        let whole = prose && line.contains(['─', '▶', '◀', '│']);
        if width > limit && !whole {
            found.push(breach(path, n + 1, format!("{width} columns (at most {limit})")));
        }
    }
    found
}
