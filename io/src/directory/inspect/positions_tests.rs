//! Tests of reading the positions while a bus replaces its segments.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use strandline_core::Seq;

use super::positions::read_positions;
use crate::bus::{EventBus, SubscribeRequest};
use crate::disk::{DiskFile, DiskLayer, StdDisk};
use crate::{Access, Disk};

/// A disk on which one file is not found, after a number of others were opened.
struct Vanishing(StdDisk, AtomicIsize);

impl DiskLayer for Vanishing {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        match self.1.fetch_sub(1, Ordering::Relaxed) {
            0 => Err(io::ErrorKind::NotFound.into()),
            _ => self.0.open(name, access),
        }
    }
}

#[test]
fn a_segment_that_is_gone_at_any_open_is_looked_for_again() {
    let root = tempfile::tempdir().unwrap();
    let bus = EventBus::open(root.path()).unwrap();
    drop(bus.subscribe(SubscribeRequest::durable("billing").after(0)).unwrap());
    bus.close().unwrap();
    for opens in 0..4 {
        let disk: Arc<dyn Disk> = Arc::new(Vanishing(StdDisk::open(root.path()).unwrap(), opens.into()));
        assert_eq!(read_positions(&disk).ok(), Some(vec![("billing".into(), Seq::new(1))]), "{opens}");
    }
}
