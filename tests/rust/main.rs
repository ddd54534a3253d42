//! All Rust integration tests.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test that cannot go on has failed")]
#![allow(unreachable_pub, reason = "a test program exports nothing")]

mod blobs;
mod client;
mod cluster;
mod consensus;
mod execution;
mod faults_crossed;
mod faults_relay;
mod instructions;
mod places;
mod scenarios;
mod security;
mod simulated_faults;
mod simulated_hours;
mod simulated_leadership;
mod simulated_paper;
mod simulated_recovery;
mod simulated_slowness;
mod simulated_stability;
mod simulated_stalls;
mod simulated_tasks;
mod simulated_values;
mod simulation;
#[cfg(feature = "otel")]
mod spans;
mod storage;
mod threads;
mod tidy;
mod value_scenarios;
