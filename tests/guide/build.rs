//! Extracts the files of the guide's project from its page, and compiles its schema.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

const PAGE: &str = "../../docs/libraries/guide.md";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={PAGE}");
    let page = fs::read_to_string(PAGE)?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let schema = out.join("seats.proto");
    fs::write(&schema, blocks(&page, "proto file=seats.proto\n"))?;
    fs::write(out.join("main.rs"), blocks(&page, "rust file=src/main.rs\n"))?;
    Ok(fiber_rpc_build::compile_to(&out, &[schema], &[&out])?)
}

/// Joins the code blocks whose first line is `label`.
fn blocks(page: &str, label: &str) -> String {
    page.split("```").filter_map(|block| block.strip_prefix(label)).collect()
}
