//! The cost of followers for the appends that they do not match.

use std::path::Path;

use anyhow::{Result, ensure};
use strandline::{EventJournal, OwnedDraft, Query};

use crate::rounds::{Row, Sample, in_threads};
use crate::stores::record;

pub fn rows() -> Vec<Row> {
    let row = |writers| {
        Row::new(format!("100 followers of other tags, writers: {writers}"), "appends/s")
            .with("Strandline", move |path| appends(path, writers, 100))
            .with("no followers", move |path| appends(path, writers, 0))
    };
    [1, 16].map(row).into()
}

fn appends(path: &Path, writers: u64, followers: usize) -> Result<Sample> {
    let (journal, runtime) = (&EventJournal::open(path)?, tokio::runtime::Runtime::new()?);
    let append = |tag: &str| {
        Ok(journal.append_tagged(None, &[OwnedDraft::new("t", "/s", record()).tag(tag)]).map(drop)?)
    };
    let tags: Vec<_> = (0..100).map(|n| format!("shop:{n}")).collect();
    tags.iter().try_for_each(|tag| append(tag))?;
    let follow = |tag: &String| {
        let (mut feed, mut events) = (journal.follow(Query::tagged(tag)), 0);
        runtime.spawn(async move {
            while let Some(batch) = feed.next_batch_async().await? {
                events += batch.len();
            }
            anyhow::Ok(events)
        })
    };
    let tasks: Vec<_> = tags[..followers].iter().map(follow).collect();
    let sample = in_threads(writers, |_| Ok(|| append("other")))?;
    journal.close()?;
    for task in tasks {
        ensure!(runtime.block_on(task)?? == 1, "a follower has not got exactly its own event");
    }
    Ok(sample)
}
