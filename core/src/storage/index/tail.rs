//! The newest commits, which stay in memory.

use alloc::collections::VecDeque;

use bytes::Bytes;

use crate::Seq;

/// The records and marks of one commit, which were written together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TailCommit {
    pub(crate) first: Seq,
    pub(crate) end: Seq,
    pub(crate) frames: Bytes,
}

/// The newest commits in order, up to a limit in bytes. They stay in memory for readers at the end of the
/// journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tail {
    commits: VecDeque<TailCommit>,
    bytes: usize,
    bytes_max: usize,
    /// The newest commit, if it alone exceeds the limit. It stays until the feeds have searched it.
    pub(crate) oversized: Option<TailCommit>,
}

impl Tail {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { commits: VecDeque::new(), bytes: 0, bytes_max, oversized: None }
    }

    /// Adds the newest commit. Drops the oldest ones if the limit is exceeded.
    pub(crate) fn push(&mut self, commit: TailCommit) {
        debug_assert!(self.commits.back().is_none_or(|last| last.end == commit.first), "the tail has no gap");
        self.bytes += commit.frames.len();
        self.oversized = (commit.frames.len() > self.bytes_max).then(|| commit.clone());
        self.commits.push_back(commit);
        while self.bytes > self.bytes_max {
            let Some(oldest) = self.commits.pop_front() else { break };
            self.bytes -= oldest.frames.len();
        }
    }

    /// Whether the record `seq` and all later ones are here.
    pub(crate) fn has(&self, seq: Seq) -> bool {
        self.commits.front().is_some_and(|oldest| oldest.first <= seq)
    }

    /// Returns the commit that contains `seq`.
    pub(crate) fn find(&self, seq: Seq) -> Option<&TailCommit> {
        let position = self.commits.partition_point(|commit| commit.end <= seq);
        self.commits.get(position).filter(|commit| commit.first <= seq)
    }

    /// Works like [`find`](Self::find), but also returns a commit that is about to be dropped.
    pub(crate) fn find_even_oversized(&self, seq: Seq) -> Option<&TailCommit> {
        let oversized = self.oversized.as_ref().filter(|commit| (commit.first..commit.end).contains(&seq));
        oversized.or_else(|| self.find(seq))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(first: u64, end: u64, len: usize) -> TailCommit {
        TailCommit { first: Seq::new(first), end: Seq::new(end), frames: Bytes::from(alloc::vec![0; len]) }
    }

    #[test]
    fn a_full_tail_drops_its_oldest_commits() {
        let mut tail = Tail::new(100);
        tail.push(commit(0, 3, 60));
        tail.push(commit(3, 4, 40));
        assert_eq!(tail.find(Seq::new(2)).unwrap().first, Seq::new(0));
        tail.push(commit(4, 9, 10));
        assert_eq!(tail.find(Seq::new(2)), None);
        assert_eq!(tail.find(Seq::new(3)).unwrap().end, Seq::new(4));
        assert_eq!(tail.find(Seq::new(8)).unwrap().first, Seq::new(4));
        assert_eq!(tail.find(Seq::new(9)), None);
        tail.push(commit(9, 10, 101));
        assert_eq!((tail.bytes, tail.commits.len()), (0, 0), "a commit larger than the limit is dropped");
    }
}
