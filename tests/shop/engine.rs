//! Versions of an engine whose first one lists items in an unstable order.

use std::sync::atomic::{AtomicU64, Ordering};

use strandline::{Engine, Events, Seq};

/// Its reports differ in each run.
pub const FAULTY: u8 = 1;
pub const CORRECTED: u8 = 2;
/// Also emits a fee for the command `settle`.
pub const WITH_FEE: u8 = 3;
/// Has a new ID, but the same fault.
pub const STILL_FAULTY: u8 = 4;
/// Has the ID of the corrected version, but other reports.
pub const CHANGED: u8 = 5;

/// Counts its commands. `reset` empties the state, `ping` is answered without the count, and `crash` panics.
pub struct Shop<const VERSION: u8>(u64);

static REPORTS: AtomicU64 = AtomicU64::new(0);

impl<const VERSION: u8> Engine for Shop<VERSION> {
    const ID: &'static str = ["shop/1", "shop/2", "shop/3", "shop/4", "shop/2"][VERSION as usize - 1];
    type Error = std::num::ParseIntError;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        assert!(command != b"crash", "the command cannot be applied");
        self.0 = if command == b"reset" { 0 } else { self.0 + 1 };
        let event = match command {
            b"ping" => "pong".to_string(),
            b"report" if [FAULTY, STILL_FAULTY].contains(&VERSION) => {
                format!("items in order {}", REPORTS.fetch_add(1, Ordering::Relaxed))
            }
            b"report" if VERSION == CHANGED => "items reversed".to_string(),
            b"report" => "items sorted".to_string(),
            _ => format!("sale {}", self.0),
        };
        events.push(event.as_bytes());
        if command == b"settle" && VERSION == WITH_FEE {
            events.push(b"fee");
        }
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        if self.0 > 0 {
            emit(self.0.to_string().as_bytes());
        }
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.0 = String::from_utf8_lossy(piece).parse()?;
        Ok(())
    }
}
