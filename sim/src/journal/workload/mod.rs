//! The workload of a run: its parameters and a script of operations. A seed decides both.

mod generate;
mod record;
mod script;
mod settings;

use rand::SeedableRng;

pub(crate) use record::Tagged;
pub use record::{SimFraming, Submitted};
pub use script::{Forgery, Operation, Script, UnknownOperation};
pub(crate) use settings::EPOCH_MS;
pub use settings::{Settings, SwarmFaults};

/// The random number generator of the workloads. Every version of `rand_chacha` generates the same numbers
/// from a seed.
pub(crate) type SimRng = rand_chacha::ChaCha8Rng;

/// Independent random streams of one seed. Drawing a number from one stream does not change the others.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stream {
    Settings = 1,
    Script = 2,
    Order = 3,
    /// Parameters that were added later. A separate stream leaves the older parameters of each seed
    /// unchanged.
    Additions = 4,
    Damage = 5,
    Batches = 6,
    Tags = 7,
}

/// Returns a random stream of a seed.
pub(crate) fn rng(seed: u64, stream: Stream) -> SimRng {
    let mut rng = SimRng::seed_from_u64(seed);
    rng.set_stream(stream as u64);
    rng
}
