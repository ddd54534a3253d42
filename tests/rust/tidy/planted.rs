//! Tests the scanner itself: each rule sees one snippet that breaks it and one that does not.

use super::rules::{extension_methods, inspect};

/// The problems in `text` if it is a file at `path`. An opening sentence is added.
fn check(path: &str, text: &str) -> Vec<String> {
    let opened = match path.rsplit('.').next() {
        Some("rs") => format!("//! Decides what it decides.\n{text}"),
        Some("py") => format!("\"\"\"Decides what it decides.\"\"\"\n{text}"),
        _ => text.to_owned(),
    };
    inspect(path, &opened).into_iter().map(|b| format!("{}: {}", b.place, b.problem)).collect()
}

#[track_caller]
fn refused(path: &str, text: &str, expected: &str) {
    let found = check(path, text);
    assert!(
        found.len() == 1 && found[0].contains(expected),
        "{path} with\n{text}\nshould break one rule ({expected}), but found {found:#?}"
    );
}

#[track_caller]
fn accepted(path: &str, text: &str) {
    let found = check(path, text);
    assert!(found.is_empty(), "{path} with\n{text}\nis fine, but found {found:#?}");
}

#[test]
fn core_names_nothing_of_the_world() {
    for line in [
        "use tokio::sync::mpsc;",
        "use std::fs;",
        "use std::{fmt, net};",
        "fn now() -> std::time::Instant { later() }",
        "fn roll() -> u8 { rand::random() }",
        "async fn wait() {}",
        "use std::collections::HashMap;",
    ] {
        refused("src/core/state/command.rs", line, "in src/core/: ");
    }
    accepted("src/core/state/command.rs", "use std::collections::BTreeMap;\nfn operand() {}");
    accepted("src/core/state/command.rs", "// tokio is not used\nconst NAME: &str = \"openraft\";");
    accepted("src/node/driver/mod.rs", "use tokio::sync::mpsc;\nuse std::collections::HashMap;");
}

#[test]
fn siblings_in_core_are_strangers() {
    refused("src/core/election/score.rs", "use crate::state::ClusterState;", "siblings");
    refused("src/core/worker/mod.rs", "use crate::scheduler::leases;", "siblings");
    refused("src/core/worker/mod.rs", "use crate::{ids, scheduler};", "siblings");
    refused("src/core/scheduler/leases.rs", "use crate::worker::Worker;", "siblings");
    accepted("src/core/election/score.rs", "use crate::load::Load;");
}

#[test]
fn assignment_and_stealing_know_extensions_only_through_hooks() {
    for path in ["src/core/scheduler/assign/placing.rs", "src/core/scheduler/steal/stalls.rs"] {
        for line in [
            "use crate::scheduler::extensions::Limited;",
            "fn f(&self) { self.extensions.copies.forget(task) }",
            "fn f(spec: &TaskSpec) -> bool { spec.limit.is_some() }",
        ] {
            refused(path, line, "through hooks.rs");
        }
        accepted(path, "use crate::scheduler::hooks::Hooks;\nfn f(&self) { self.limits.get() }");

        let extension = "impl Scheduler {\n    fn copy_now(&self) {}\n}\nimpl Hooks for Scheduler {\n    fn prefer(&self) {}\n}";
        let calls = |code: &str| {
            let files = [("src/core/scheduler/extensions/mod.rs", extension), (path, code)];
            extension_methods(&files.map(|(path, text)| (path.to_owned(), text.to_owned()))).len()
        };
        assert_eq!(
            (calls("fn f(&self) { self.copy_now() }"), calls("fn f(&self) { self.prefer() }")),
            (1, 0)
        );
    }
}

#[test]
fn modules_of_the_node_import_in_one_direction() {
    refused("src/node/storage/mod.rs", "use crate::raft::Consensus;", "not below");
    refused("src/node/storage/mod.rs", "use crate::{clock, net};", "not below");
    refused("src/node/driver/mod.rs", "use super::services::peer;", "not below");
    refused("src/node/driver/views/tasks.rs", "use super::super::super::metrics;", "not below");
    refused("src/node/net/wire.rs", "use crate::Node;", "not below");
    refused("src/node/new/mod.rs", "", "in no row");
    accepted("src/node/raft/mod.rs", "use crate::storage::Stores;\nuse crate::raft::view;");
    accepted("src/node/services/server.rs", "use super::client::Client;");
}

#[test]
fn simulations_have_no_threads_and_bindings_make_no_calls() {
    refused("src/sim/network.rs", "use std::thread;", "simulated");
    refused("src/python/node.rs", "use hustings_node::proto;", "converts");
    accepted("src/python/node.rs", "use pyo3::prelude::*;\nuse hustings_node::Node;");
}

#[test]
fn services_stay_at_the_border_and_messages_do_not() {
    refused("src/node/driver/mod.rs", "use tonic::Status;", "gRPC stays");
    refused("src/node/driver/mod.rs", "use crate::proto::Envelope;", "gRPC stays");
    accepted("src/node/net/wire.rs", "use prost::Message;\nuse crate::proto;");
    accepted("src/node/client/stream.rs", "use tonic::Status;");
    accepted("src/core/state/command.rs", "use crate::proto::{self as pb, Message};");
    accepted("src/node/storage/record.rs", "use hustings_core::proto::LogEntry;");
}

#[test]
fn only_the_platform_module_knows_the_operating_system() {
    for line in ["use std::os::fd::AsFd;", "#[cfg(unix)]\nfn f() {}", "fn f() { libc::sync() }"] {
        refused("src/node/runner/mod.rs", line, "operating systems");
        refused("src/python/runner.rs", line, "operating systems");
        accepted("src/node/platform/files.rs", line);
        accepted("src/node/runner/output_tests.rs", line);
    }
}

#[test]
fn every_select_is_biased() {
    let biased = "fn f() { tokio::select! { biased; _ = a => {} } }";
    let random = "fn f() { tokio::select! { _ = a => {} } }";
    let late = "fn f() { select! { _ = a => {} biased; } }";
    accepted("src/node/driver/mod.rs", biased);
    refused("src/node/driver/mod.rs", random, "without `biased;`");
    refused("src/node/driver/mod.rs", late, "without `biased;`");
    accepted("src/node/driver/mod.rs", "fn f() { select! { /* why */ biased; _ = a => {} } }");
}

#[test]
fn watch_of_tokio_is_refused_however_it_is_imported() {
    refused("src/node/raft/a.rs", "use tokio::sync::watch;", "wakes waiters");
    refused("src/node/raft/a.rs", "use tokio::sync::{mpsc, watch};", "wakes waiters");
    refused(
        "src/node/raft/a.rs",
        "fn f() { let x = tokio::sync::watch::channel(1); }",
        "wakes waiters",
    );
    accepted(
        "src/node/raft/a.rs",
        "use crate::platform::watch;\nuse tokio::sync::{mpsc, oneshot};",
    );
}

#[test]
fn literals_are_not_code() {
    let text = "fn a() { let _ = (\"}{\", '{', '\\'', r#\"}\"{\"#, b\"{\"); }\n\
                fn b<'a>(x: &'a str) -> &'a str { x /* { /* { */ */ } // {\n\
                use tokio::sync::watch;\n";
    let found = inspect("src/core/a.rs", &format!("//! Decides.\n{text}"));
    assert!(found.iter().all(|b| b.place == "src/core/a.rs:4") && !found.is_empty(), "{found:?}");
}

#[test]
fn lines_have_a_bound() {
    let comment = |n: usize| format!("// {}\n", "x".repeat(n - 3));
    accepted("src/a.rs", &comment(120));
    refused("src/a.rs", &comment(121), "121 columns");
    refused("src/a.rs", &format!("const A: u8 = {};", "1".repeat(90)), "105 columns");
    accepted("src/lib.rs", &format!("// {}▶", "─".repeat(140)));
    refused(
        "src/core/config/settings.rs",
        &format!("    setting!({}),", "x".repeat(140)),
        "columns",
    );
}

#[test]
fn empty_names_are_refused() {
    for path in ["src/sim/utils.rs", "src/helpers/a.rs", "python/hustings/_common.py"] {
        refused(path, "", "says nothing");
    }
    accepted("src/sim/commander.rs", "");
}

#[test]
fn unfinished_work_and_machine_paths_are_refused_even_in_comments() {
    refused("src/a.rs", "// TODO later", "TODO");
    refused("python/hustings/a.py", "# FIXME", "FIXME");
    refused("README.md", "Run /home/somebody/bin/x.\n", "path of one machine");
    accepted("README.md", "See ~/.config and /etc/hosts; XXXL is a size.\n");
}

#[test]
fn files_say_what_they_do() {
    let silent = inspect("src/a.rs", "use std::fmt;\n");
    assert_eq!(silent.len(), 1, "{silent:?}");
    assert_eq!(inspect("python/hustings/a.py", "import os\n").len(), 1);
}
