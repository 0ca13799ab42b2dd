//! Records the user's compiler flags, so that the quickstart can add one. Cargo takes them from only one of several
//! variables and configuration keys, and tells the result only to build scripts.

fn main() {
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    println!("cargo::rustc-env=USER_RUSTFLAGS={flags}");
    println!("cargo::rerun-if-changed=build.rs");
}
