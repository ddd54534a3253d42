//! Generates the messages of `proto/` with the script that the crates share.

#[path = "../../build.rs"]
mod generate;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    generate::main()
}
