{
use strandline::{Access, Disk};
use strandline_sim::disk::SimDisk;
use strandline_sim::{Application, Options, Promises, explore_application};

/// Stores one number in a file.
struct Counter;

impl Application for Counter {
    type Promise = u8;

    fn run(&self, disk: SimDisk, promises: &mut Promises<u8>) {
        let file = disk.create("counter").unwrap();
        for number in 1..=3 {
            disk.write_at(&file, 0, &[number]).unwrap();
            disk.sync(&file).unwrap();
            promises.promise(number);
        }
    }

    fn check(&self, disk: SimDisk, promised: &[u8]) -> Result<(), String> {
        let mut number = [0];
        if let Ok(file) = disk.open("counter", Access::Read) {
            disk.read_at(&file, 0, &mut number).map_err(|error| error.to_string())?;
        }
        let last = promised.last().copied().unwrap_or(0);
        if number[0] >= last { Ok(()) } else { Err(format!("{last} was promised, found {}", number[0])) }
    }
}

// The code never syncs the directory, so a power loss can remove the file.
let loss = explore_application(&Counter, 64, Options::default()).unwrap_err();
assert_eq!(loss.promised, 1);
}
