//! A desktop daemon publishes its events on a bus. The subscriber `context` follows the windows and displays,
//! and crashes three times. Depending on how much it has missed, it returns to a replay, to a gap, or to an
//! expired subscription. `docs/event-bus.md` explains these terms.
//!
//! ```sh
//! cargo run -p strandline-examples --bin desktop                # in a temporary directory
//! cargo run -p strandline-examples --bin desktop -- ./desktop   # keeps the bus in a new directory
//! ```

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use strandline::bus::{
    BusSettings, EventBus, Filter, Received, Retention, SubscribeRequest, Subscriber, SubscriptionGap,
};
use strandline::{Directory, Event, OwnedDraft, Seq};

/// The name of the durable subscription.
const CONTEXT: &str = "context";

/// The smallest size limit of a bus, so that the example reaches it quickly. The default is 50 MiB.
const RETENTION: Retention = Retention { age_ms_max: None, compact_above: 1 << 20, bytes_max: 1 << 20 };

/// The range of the window's width, in pixels.
const WIDTH_MIN: u32 = 800;
const WIDTH_MAX: u32 = 1_920;

/// The part of the desktop that an event is about. The numbers start at 1, because a bus refuses domain 0.
#[derive(Clone, Copy)]
#[repr(u8)]
enum Domain {
    Window = 1,
    Display = 2,
    Audio = 3,
}

/// Show how a subscriber of a bus recovers from its crashes
#[derive(Parser)]
struct Arguments {
    /// New directory for the bus; a temporary one by default
    directory: Option<PathBuf>,
}

fn main() -> Result<()> {
    match Arguments::parse().directory {
        Some(directory) => run(&directory),
        None => run(tempfile::tempdir()?.path()),
    }
}

fn run(directory: &Path) -> Result<()> {
    let mut daemon = Daemon::start(directory)?;
    let context = follow_live(&daemon)?;
    let context = crash_and_replay(&mut daemon, context)?;
    let context = miss_more_than_a_replay(&mut daemon, context)?;
    miss_more_than_the_bus_retains(&mut daemon, context)?;
    Ok(daemon.bus.close()?)
}

fn follow_live(daemon: &Daemon) -> Result<Context> {
    println!("1. The subscriber follows windows and displays, but not audio.");
    let mut context = Context::connect(daemon)?;
    daemon.publish(Domain::Display, "display.connected")?;
    daemon.publish(Domain::Audio, "audio.muted")?;
    daemon.publish(Domain::Window, "window.opened")?;
    context.catch_up(daemon)?;
    Ok(context)
}

fn crash_and_replay(daemon: &mut Daemon, mut context: Context) -> Result<Context> {
    println!("\n2. It crashes during a burst, and the bus replays the rest.");
    daemon.resize_window(100)?;
    context.process_only(40)?;
    context.crash();
    daemon.publish(Domain::Audio, "audio.unmuted")?;
    daemon.publish(Domain::Display, "display.rotated")?;
    daemon.print_subscription()?;

    let mut context = Context::connect(daemon)?;
    context.catch_up(daemon)?;
    Ok(context)
}

fn miss_more_than_a_replay(daemon: &mut Daemon, context: Context) -> Result<Context> {
    println!("\n3. It is down for more events than a replay delivers.");
    context.crash();
    daemon.resize_window(1_500)?;
    daemon.print_subscription()?;

    let mut context = Context::connect(daemon)?;
    context.catch_up(daemon)?;
    Ok(context)
}

fn miss_more_than_the_bus_retains(daemon: &mut Daemon, context: Context) -> Result<()> {
    println!("\n4. It is down for more events than the bus retains.");
    context.crash();
    daemon.resize_window(20_000)?;
    // Retention runs in the background. This call finishes its work before the subscriber returns.
    daemon.bus.compact()?;
    daemon.print_subscription()?;

    let mut context = Context::connect(daemon)?;
    context.catch_up(daemon)?;
    daemon.resize_window(3)?;
    context.catch_up(daemon)
}

/// The publisher. It owns the bus and the true state of the desktop.
struct Daemon {
    bus: EventBus,
    window_width: u32,
}

impl Daemon {
    fn start(directory: &Path) -> Result<Self> {
        // The small size limit would drop the events of an existing bus.
        let has_files = directory.read_dir().is_ok_and(|mut files| files.next().is_some());
        ensure!(!has_files, "{} is not empty; name a new directory", directory.display());
        let settings = BusSettings::with_retention(RETENTION);
        let (bus, _report) = EventBus::open_with(&Directory::open(directory)?, settings)?;
        Ok(Self { bus, window_width: WIDTH_MIN })
    }

    fn publish(&self, domain: Domain, event_type: &str) -> Result<()> {
        let event = OwnedDraft::new(event_type, "/desktop", "{}").domain(domain as u8);
        let seq = self.bus.publish(event.as_draft())?;
        println!("   daemon:  published {event_type} as event {seq}");
        Ok(())
    }

    /// Publishes a burst of events, as if a user dragged the edge of a window.
    fn resize_window(&mut self, steps: u32) -> Result<()> {
        let mut burst = Vec::new();
        for _ in 0..steps {
            self.window_width = if self.window_width < WIDTH_MAX { self.window_width + 1 } else { WIDTH_MIN };
            let payload = serde_json::to_vec(&Resized { width: self.window_width })?;
            burst.push(OwnedDraft::new("window.resized", "/desktop", payload).domain(Domain::Window as u8));
        }
        let first = self.bus.events().next_seq();
        // The events of one call share their syncs.
        let last = self.bus.publish_all(burst.iter().map(OwnedDraft::as_draft))?;
        let last = last.context("the burst is empty")?;
        println!("   daemon:  published window.resized as events {first} to {last}");
        Ok(())
    }

    fn print_subscription(&self) -> Result<()> {
        let status = self.bus.find(CONTEXT).and_then(|id| self.bus.subscription(id));
        let status = status.context("the subscription does not exist")?;
        println!(
            "   bus:     the subscription is {}, acknowledged up to {}",
            status.state, status.acknowledged
        );
        Ok(())
    }
}

/// The payload of `window.resized`.
#[derive(serde::Serialize, serde::Deserialize)]
struct Resized {
    width: u32,
}

/// The subscriber, which keeps its own copy of the window's width.
struct Context {
    subscriber: Subscriber,
    /// `None` until an event or a refresh provides the width.
    window_width: Option<u32>,
}

impl Context {
    fn connect(daemon: &Daemon) -> Result<Self> {
        let filter = Filter::all().domain(Domain::Window as u8).domain(Domain::Display as u8);
        let subscriber = daemon.bus.subscribe(SubscribeRequest::durable(CONTEXT).filter(filter))?;
        println!("   context: connected");
        daemon.print_subscription()?;
        Ok(Self { subscriber, window_width: None })
    }

    /// Handles everything that the bus has for this subscriber.
    fn catch_up(&mut self, daemon: &Daemon) -> Result<()> {
        let mut processed = Vec::new();
        loop {
            // A real subscriber passes `None`, and waits for the next event.
            match self.subscriber.recv(Some(Duration::ZERO))? {
                Received::Events(batch) => {
                    for event in batch.events() {
                        self.process(&event)?;
                        processed.push(event.seq);
                    }
                }
                Received::Gap(gap) => self.refresh(gap, daemon)?,
                Received::AwaitingAck { sequence } => self.subscriber.acknowledge(sequence)?,
                Received::TimedOut => break,
                Received::Ended | Received::Closed => bail!("the bus has ended the connection"),
            }
        }
        self.print_progress(&processed);
        daemon.print_subscription()
    }

    /// Processes only the first `count` waiting events, although the bus has delivered more.
    fn process_only(&mut self, count: usize) -> Result<()> {
        let Received::Events(batch) = self.subscriber.recv(Some(Duration::ZERO))? else {
            bail!("no events are waiting");
        };
        let mut processed = Vec::new();
        for event in batch.events().take(count) {
            self.process(&event)?;
            processed.push(event.seq);
        }
        self.print_progress(&processed);
        Ok(())
    }

    /// Simulates a crash. The state is lost and the connection ends, but the subscription remains.
    fn crash(self) {
        drop(self);
        println!("   context: crashed");
    }

    fn process(&mut self, event: &Event<'_>) -> Result<()> {
        if event.event_type == "window.resized" {
            let resized: Resized = serde_json::from_slice(&event.content())?;
            self.window_width = Some(resized.width);
        }
        // The acknowledgement comes last, so that a crash can repeat an event but cannot skip it.
        Ok(self.subscriber.acknowledge_nowait(event.seq)?)
    }

    /// Asks the daemon for its current state, because the events of a gap are not delivered.
    fn refresh(&mut self, gap: SubscriptionGap, daemon: &Daemon) -> Result<()> {
        println!("   context: received a gap from {} to {}: {}", gap.from, gap.to, gap.reason);
        self.window_width = Some(daemon.window_width);
        println!("   context: asked the daemon for the width, which is {}", daemon.window_width);
        Ok(self.subscriber.acknowledge(gap.resume_after)?)
    }

    fn print_progress(&self, processed: &[Seq]) {
        if processed.is_empty() {
            return;
        }
        let events = describe_ranges(processed);
        match self.window_width {
            Some(width) => println!("   context: processed events {events}; the width is {width}"),
            None => println!("   context: processed events {events}"),
        }
    }
}

/// Describes ascending numbers as ranges, such as `4 to 7 and 9`.
fn describe_ranges(numbers: &[Seq]) -> String {
    let mut ranges = Vec::new();
    for range in numbers.chunk_by(|earlier, later| earlier.next() == *later) {
        match range {
            [first, .., last] => ranges.push(format!("{first} to {last}")),
            single => ranges.extend(single.iter().map(Seq::to_string)),
        }
    }
    ranges.join(" and ")
}
