//! Compiles `src/internals.c` against the headers of the mimalloc that the program links.

fn main() {
    let headers = std::env::var_os("DEP_MIMALLOC_INCLUDE_DIR").expect("libmimalloc-sys names its headers");
    println!("cargo::rerun-if-changed=src/internals.c");
    cc::Build::new().include(headers).define("MI_DEBUG", "0").file("src/internals.c").compile("kv_alloc");
}
