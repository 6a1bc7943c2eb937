//! The replay check of an engine with a planted mistake, which the variable `MISTAKE` selects.

mod engine;

fn main() -> std::process::ExitCode {
    strandline_cli::replay_check::main::<engine::Fees>()
}
