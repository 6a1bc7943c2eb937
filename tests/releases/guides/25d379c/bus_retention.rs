use strandline::Directory;
use strandline::bus::{BusSettings, EventBus, Retention};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let day = 24 * 60 * 60 * 1_000;
    let retention = Retention { bytes_max: 1 << 30, compact_above: 800 << 20, age_ms_max: Some(day) };
    let (bus, report) = EventBus::open_with(&Directory::open("bus")?, BusSettings::with_retention(retention))?;
    println!("{} events", report.events.records());
    bus.close()?;
    Ok(())
}
