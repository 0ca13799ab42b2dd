//! The `decree` binary. Its code is in the library, which Cargo can compile while it still optimizes the sidecar.

fn main() -> std::process::ExitCode {
    decree_cli::main()
}
