//! The replay check of the version of an engine that the variable `VERSION` selects.

#[allow(dead_code, unreachable_pub, reason = "the tests share this file")]
mod engine;

use engine::{CHANGED, CORRECTED, FAULTY, Shop, WITH_FEE};
use strandline_cli::replay_check;

fn main() -> std::process::ExitCode {
    match std::env::var("VERSION").ok().and_then(|version| version.parse().ok()) {
        Some(FAULTY) => replay_check::main::<Shop<FAULTY>>(),
        Some(WITH_FEE) => replay_check::main::<Shop<WITH_FEE>>(),
        Some(CHANGED) => replay_check::main::<Shop<CHANGED>>(),
        _ => replay_check::main::<Shop<CORRECTED>>(),
    }
}
