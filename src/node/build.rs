//! Generates the services of `proto/` with the script that the crates share.

#[path = "../../build.rs"]
mod generate;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Cargo tells only build scripts how far a crate is optimised.
    println!("cargo::rustc-env=HUSTINGS_OPT_LEVEL={}", std::env::var("OPT_LEVEL")?);
    generate::main()
}
