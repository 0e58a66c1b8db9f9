//! Has the linker put the functions of `hot-code.txt` side by side in an optimised `kvserver`.
//!
//! A request runs hundreds of functions. Spread over the whole program, they need more pages than
//! the processor's TLB holds. The list changes only addresses, so an outdated one does no harm.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=hot-code.txt");
    println!("cargo::rerun-if-env-changed=MOON_HOT_CODE");
    // `mold -run` replaces the linker, and sets this variable.
    println!("cargo::rerun-if-env-changed=MOLD_PATH");
    // A profile gives the linker a better order.
    let has_profile = variable("CARGO_ENCODED_RUSTFLAGS").contains("profile-use");
    if variable("PROFILE") != "release" || has_profile || variable("MOON_HOT_CODE") == "off" {
        return Ok(());
    }
    let folder = PathBuf::from(variable("OUT_DIR"));
    let script = folder.join("hot-code.ld");
    fs::write(&script, linker_script(&fs::read_to_string("hot-code.txt")?))?;
    let argument = format!("-T{}", script.display());
    if links_with(&argument, &folder).unwrap_or(false) {
        println!("cargo::rustc-link-arg-bin=kvserver={argument}");
    }
    Ok(())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}

/// Each paragraph of the list is a group, in which the functions keep their order.
fn linker_script(list: &str) -> String {
    let mut script = "OVERWRITE_SECTIONS { .text : {\n".to_owned();
    for group in Vec::from_iter(list.lines()).split(|line| line.is_empty()) {
        let names = group.iter().filter(|line| !line.starts_with('#'));
        let sections = String::from_iter(names.map(|name| format!(".text.{name}\n")));
        if !sections.is_empty() {
            script += &format!("*({sections})\n");
        }
    }
    script + "hot_code_bytes = ABSOLUTE(. - ADDR(.text));\n*(.text .text.*)\n} }\n"
}

/// Whether the linker of this build accepts an argument. Only LLD understands the script.
fn links_with(argument: &str, folder: &Path) -> io::Result<bool> {
    let source = folder.join("probe.rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(source).arg("--out-dir").arg(folder).args(["--target", &variable("TARGET")]);
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Ok(rustc.arg(format!("-Clink-arg={argument}")).output()?.status.success())
}
