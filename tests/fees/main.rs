//! The replay check of an engine with a planted mistake, which the variable `MISTAKE` selects.

mod engine;

fn main() -> std::process::ExitCode {
    // Programs of earlier releases neither list nor accept the flag `--saved-bytes`.
    if engine::has_mistake("earlier")
        && std::env::args().any(|flag| flag == "--help" || flag == "--saved-bytes")
    {
        return std::process::ExitCode::from(2);
    }
    strandline_cli::replay_check::main::<engine::Fees>()
}
