//! Compiles `proto/` with protox, so that no `protoc` is needed.

use prost::Message;
use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let files = ["peer", "client", "blob", "enrolment", "snapshot"]
        .map(|name| format!("proto/hustings/v1/{name}.proto"));
    let descriptors = protox::compile(files, ["proto"])?;
    // What reflection tells of: all but the comments.
    let mut told = descriptors.clone();
    for file in &mut told.file {
        file.source_code_info = None;
    }
    let out = std::env::var("OUT_DIR")?;
    let out = Path::new(&out);
    std::fs::write(out.join("hustings.v1.descriptors"), told.encode_to_vec())?;
    // Messages are plain data, which every room may use; services stay behind the node's doors.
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
        "Schedule",
        "Input",
        "Payload",
        "Limit",
    ];
    let messages = described.iter().fold(messages, |messages, name| {
        messages.type_attribute(format!(".hustings.v1.{name}"), from_json)
    });
    // Few tasks have these, and each task is moved many times.
    let messages = ["blob", "needs", "parent", "limit"]
        .iter()
        .fold(messages, |messages, field| messages.boxed(format!(".hustings.v1.TaskSpec.{field}")));
    let messages = messages.boxed(".hustings.v1.PutSchedule.schedule");
    messages.bytes(".").compile_fds(descriptors.clone())?;
    let services = out.join("services");
    std::fs::create_dir_all(&services)?;
    let builder = tonic_prost_build::configure().extern_path(".hustings.v1", "crate::proto");
    builder.out_dir(&services).compile_fds(descriptors)?;
    Ok(())
}
