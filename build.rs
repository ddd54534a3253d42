//! Compiles `proto/` with protox, so that no `protoc` is needed: messages for the core, services for the node.

use prost::Message;
use std::error::Error;
use std::path::{Path, PathBuf};

/// The build scripts of both crates call this, in their own directories below `src/`.
pub(crate) fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    let files = ["peer", "client", "blob", "enrolment", "relay", "snapshot"]
        .map(|name| root.join(format!("hustings/v1/{name}.proto")));
    let descriptors = protox::compile(files, [root])?;
    if env!("CARGO_PKG_NAME") == "hustings-node" {
        let services = tonic_prost_build::configure();
        let services = services.extern_path(".hustings.v1", "::hustings_core::proto");
        return Ok(services.compile_fds(descriptors)?);
    }
    // Reflection needs no comments.
    let mut reflected = descriptors.clone();
    for file in &mut reflected.file {
        file.source_code_info = None;
    }
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("hustings.v1.descriptors"), reflected.encode_to_vec())?;
    let messages = tonic_prost_build::configure().build_client(false).build_server(false);
    // The options of a task come as JSON from Python: a field of theirs needs no other place in Rust than its use.
    let from_json = "#[derive(serde::Deserialize)] #[serde(default, deny_unknown_fields)]";
    let described = [
        "TaskSpec",
        "Needs",
        "Label",
        "Resource",
        "Blob",
        "Parent",
        "SharedPart",
        "BundleData",
        "Schedule",
        "Input",
        "Payload",
        "Limit",
        "Lineage",
        "CachedCall",
        "KeyParts",
        "Reads",
    ];
    let messages = described.iter().fold(messages, |messages, name| {
        messages.type_attribute(format!(".hustings.v1.{name}"), from_json)
    });
    // The retries of a workflow come from Python and go back as JSON, without the other fields of their message.
    let as_json = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";
    let messages = messages.type_attribute(".hustings.v1.Registered", as_json);
    let others =
        ["name", "hash", "timeout_ms", "limit", "workflow", "concurrency", "is_coroutine", "task"];
    let messages = others.iter().fold(messages, |messages, field| {
        messages.field_attribute(format!(".hustings.v1.Registered.{field}"), "#[serde(skip)]")
    });
    let named = r#"#[derive(strum::IntoStaticStr, strum::EnumString, strum::VariantArray)]
        #[strum(serialize_all = "snake_case", const_into_str)]"#;
    let messages = [
        ("Refusal", "REFUSAL"),
        ("Role", "ROLE"),
        ("TaskState", "TASK_STATE"),
        ("EntryState", "ENTRY_STATE"),
    ]
    .iter()
    .fold(messages, |messages, (name, prefix)| {
        let messages = messages.type_attribute(format!(".hustings.v1.{name}"), named);
        messages
            .field_attribute(format!("{prefix}_UNSPECIFIED"), r#"#[strum(serialize = "unknown")]"#)
    });
    // Few tasks have these, and each task is moved many times.
    let messages =
        ["blob", "bundle", "bundle_data", "needs", "parent", "limit", "lineage", "cache"]
            .iter()
            .fold(messages, |messages, field| {
                messages.boxed(format!(".hustings.v1.TaskSpec.{field}"))
            });
    let messages = messages.boxed(".hustings.v1.Submit.task");
    let messages = messages.boxed(".hustings.v1.Payload.reads");
    let messages = messages.boxed(".hustings.v1.Report.progress");
    let messages = messages.boxed(".hustings.v1.AssignTaskRequest.failed");
    let messages = messages.boxed(".hustings.v1.PutSchedule.schedule");
    let messages = messages.boxed(".hustings.v1.Command.command.change_workflow");
    let messages = messages.boxed(".hustings.v1.Command.command.store_step");
    let messages = messages.extern_path(".hustings.v1.Assignment", "crate::proto::Assignment");
    Ok(messages.bytes(".").compile_fds(descriptors)?)
}
