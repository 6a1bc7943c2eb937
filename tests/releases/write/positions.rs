//! Prints the start, and the position of each event of the directory that the argument names.

use std::error::Error;

use strandline::{EventJournal, Position};

fn main() -> Result<(), Box<dyn Error>> {
    let journal = EventJournal::open(std::env::args().nth(1).ok_or("name a directory")?)?;
    println!("{}", Position::START);
    for event in journal.events(..) {
        println!("{}", journal.position(event?.seq()));
    }
    Ok(journal.close()?)
}
