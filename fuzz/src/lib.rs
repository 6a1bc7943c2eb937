//! What all fuzzers share: the bodies of the targets, and a limit for their memory.

use std::alloc::System;

use cap::Cap;
pub use strandline_tests::fuzzing::run;

/// Aborts if a parser trusts a length in its input. libFuzzer sees allocations only through a sanitizer.
#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, 64 << 20);
