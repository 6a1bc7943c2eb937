//! The tasks that wait for the next change of a journal.

use std::collections::HashSet;
use std::task::Waker;

/// Has each waker once, so that a task which is polled again and again on an idle journal needs no more memory.
#[derive(Default)]
pub(crate) struct ReaderWakers {
    /// In the order of their arrival, which keeps a simulation repeatable.
    wakers: Vec<Waker>,
    /// A search of the list would take quadratic time under the journal's lock.
    known: HashSet<Addresses>,
}

/// The parts of a waker that [`Waker::will_wake`] compares.
#[derive(PartialEq, Eq, Hash)]
struct Addresses {
    data: usize,
    vtable: usize,
}

impl ReaderWakers {
    pub(crate) fn register(&mut self, waker: &Waker) {
        if !self.known.contains(&Addresses::of(waker)) {
            // Only the addresses of the clone stay in use. Another task can get those of the original.
            let kept = waker.clone();
            self.known.insert(Addresses::of(&kept));
            self.wakers.push(kept);
        }
    }

    pub(crate) fn move_to(&mut self, woken: &mut Vec<Waker>) {
        self.known.clear();
        woken.append(&mut self.wakers);
    }
}

impl Addresses {
    fn of(waker: &Waker) -> Self {
        Self { data: waker.data().addr(), vtable: std::ptr::from_ref(waker.vtable()).addr() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Wake;

    use super::*;

    struct Task;

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            drop(self);
        }
    }

    #[test]
    fn each_task_is_woken_once_for_each_change_in_the_order_of_arrival() {
        let tasks: Vec<Waker> = (0..100).map(|_| Arc::new(Task).into()).collect();
        let mut readers = ReaderWakers::default();
        for _change in 0..2 {
            for task in tasks.iter().chain(&tasks) {
                readers.register(task);
            }
            let mut woken = Vec::new();
            readers.move_to(&mut woken);
            assert!(woken.iter().map(Waker::data).eq(tasks.iter().map(Waker::data)));
        }
    }
}
