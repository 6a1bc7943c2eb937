//! The cost of followers for the appends that they do not match.

use std::path::Path;
use std::sync::mpsc;

use anyhow::{Result, ensure};
use strandline::{EventJournal, OwnedDraft, Query};

use crate::rounds::{Row, Sample, in_threads};
use crate::stores::record;

const FOLLOWERS: usize = 10_000;

pub fn rows() -> Vec<Row> {
    let row = |writers| {
        Row::new(format!("10,000 followers of other tags, writers: {writers}"), "appends/s")
            .with("Strandline", move |path| appends(path, writers, FOLLOWERS))
            .with("no followers", move |path| appends(path, writers, 0))
    };
    [1, 16].map(row).into()
}

fn appends(path: &Path, writers: u64, followers: usize) -> Result<Sample> {
    let journal = &EventJournal::open(path)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let event = |tag: &str| OwnedDraft::new("t", "/s", record()).tag("tenant:1").tag(tag);
    let tags: Vec<_> = (0..FOLLOWERS).map(|n| format!("user:{n}")).collect();
    for tags in tags.chunks(100) {
        journal.append_tagged(None, &tags.iter().map(|tag| event(tag)).collect::<Vec<_>>())?;
    }
    let (caught_up, has_caught_up) = mpsc::channel();
    let follow = |tag: &String| {
        let mut feed = journal.follow(Query::tagged("tenant:1").tag(tag));
        let caught_up = caught_up.clone();
        runtime.spawn(async move {
            let first = feed.next_batch_async().await;
            caught_up.send(())?;
            let mut events = first?.map_or(0, |batch| batch.len());
            while let Some(batch) = feed.next_batch_async().await? {
                events += batch.len();
            }
            anyhow::Ok(events)
        })
    };
    let tasks: Vec<_> = tags[..followers].iter().map(follow).collect();
    // The measurement begins when each follower has read its own event, and waits for the next one.
    for _ in &tasks {
        has_caught_up.recv()?;
    }
    let append = || Ok(journal.append_tagged(None, &[event("other")]).map(drop)?);
    let sample = in_threads(writers, |_| Ok(append))?;
    journal.close()?;
    for task in tasks {
        ensure!(runtime.block_on(task)?? == 1, "a follower has not got exactly its own event");
    }
    Ok(sample)
}
