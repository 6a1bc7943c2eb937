//! Writes the directories that the command line of 25d379c cannot write. With the addresses of NATS servers as
//! its argument, it saves the records of their streams instead.

use std::error::Error;
use std::time::Duration;
use std::{env, fs, thread};

use strandline::session::{Session, SessionSettings};
use strandline::{Config, Directory, EventDraft, EventJournal, RecordJournal, Seq, Timestamp};
use strandline_cluster::core::{LogReader, SharedLog};
use strandline_cluster::nats::{self, NatsSettings};
use strandline_exchange::{Exchange, Workload};

fn main() -> Result<(), Box<dyn Error>> {
    match env::args().nth(1) {
        Some(servers) => tokio::runtime::Runtime::new()?.block_on(streams(&servers)),
        None => journals().and_then(|()| session()),
    }
}

/// Writes journals of both framings and versions, in several segments. Those of version 2 are trimmed.
fn journals() -> Result<(), Box<dyn Error>> {
    for version in [1, 2] {
        let directory = Directory::open(format!("version-{version}"))?;
        let small = || Config { version, segment_bytes: 2_048, preallocate_bytes: 0, ..Config::default() };
        let (events, _) = EventJournal::open_with(&directory, "event-journal", small())?;
        let (records, _) = RecordJournal::open_with(&directory, "records", small())?;
        for n in 0..40_u8 {
            let payload = vec![n.wrapping_mul(37); usize::from(n)];
            // The times do not ascend, so a search by time depends on the times in the marks.
            let time = Timestamp::from_millis(1_767_225_600_000 + i64::from(n) * 7 % 40 * 60_000);
            events.append(EventDraft {
                domain: n + 1,
                ..EventDraft::new("tide.é", "/gauge", &payload).at(time)
            })?;
            records.append(&payload)?;
        }
        if version == 2 {
            events.trim_to(Seq::new(4))?;
            records.trim_to(Seq::new(4))?;
        }
        events.backup(format!("version-{version}-backup"))?;
        events.close()?;
        records.close()?;
    }
    Ok(())
}

/// Writes a session with snapshots, whose trimmed segments stay as an archive.
fn session() -> Result<(), Box<dyn Error>> {
    let small =
        || Config { keeps_old: true, segment_bytes: 8_192, preallocate_bytes: 0, ..Config::default() };
    let settings = SessionSettings {
        input: small(),
        events: small(),
        snapshot_every: Some(70),
        ..SessionSettings::default()
    };
    let session = Session::<Exchange>::create_new(
        &Directory::open("session")?,
        &Workload::setup().to_bytes(),
        settings,
    )?;
    Workload { commands: 250, producers: 1, seed: 1, deterministic: true }.run(&session, |_| {})?;
    while session.snapshots().newest < Some(Seq::new(140)) {
        thread::sleep(Duration::from_millis(10));
    }
    session.trim(Seq::new(u64::MAX))?;
    Ok(session.close()?)
}

/// Saves each record of the streams as a line of hexadecimal digits.
async fn streams(servers: &str) -> Result<(), Box<dyn Error>> {
    for name in ["bus", "votes"] {
        let settings =
            NatsSettings { skip_sync_check: true, drops_old: name == "bus", ..NatsSettings::default() };
        let (log, _) = nats::open(servers, nats::connect_options(), name, &settings).await?;
        let (mut reader, mut text) = (log.read(Seq::new(1)), String::new());
        for _ in 0..log.last().await?.get() {
            text += &format!("{:x}\n", reader.next().await?.1);
        }
        fs::write(format!("node-{name}.log"), text)?;
    }
    Ok(())
}
