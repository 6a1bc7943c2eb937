//! `reopening-writer DIRECTORY` appends each line of its input as an event, and prints its number. After a failure, it
//! prints `refused`, and opens the store again in the same process.

use std::error::Error;
use std::{env, io};

use strandline::{EventStore, OwnedDraft};

fn main() -> Result<(), Box<dyn Error>> {
    let directory = env::args().nth(1).ok_or("pass a directory")?;
    let mut store = EventStore::open(&directory)?;
    for line in io::stdin().lines() {
        match store.append(&[OwnedDraft::new("t", "/s", line?)]) {
            Ok(stored) => println!("{}", stored.start),
            Err(error) => {
                println!("refused: {error}");
                drop(store);
                store = EventStore::open(&directory)?;
            }
        }
    }
    Ok(store.close()?)
}
