//! The thread of a node, which writes its journals, and its task, which talks to the log and the other nodes.

use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use crate::{Background, ClusterOpenError, RUNTIME_THREAD};

pub(crate) struct NodeThreads {
    thread: Option<JoinHandle<()>>,
    /// Disconnected when the task has ended.
    task: Mutex<Receiver<()>>,
    _runtime: Arc<Background>,
}

impl NodeThreads {
    pub(crate) fn start(
        runtime: &Arc<Background>,
        write: impl FnOnce() + Send + 'static,
        talk: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Self, ClusterOpenError> {
        let thread = thread::Builder::new().name("strandline-node".into());
        let thread = thread.spawn(write).map_err(ClusterOpenError::Thread)?;
        let (running, task) = channel();
        runtime.spawn(async move {
            talk.await;
            drop(running);
        });
        Ok(Self { thread: Some(thread), task: task.into(), _runtime: Arc::clone(runtime) })
    }

    /// Waits for the end of a stopped node. Returns at once if the node itself runs on the current thread, because an
    /// answer woke a task that dropped the last handle.
    pub(crate) fn join(&mut self) {
        let current = thread::current();
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != current.id()
            && current.name() != Some(RUNTIME_THREAD)
        {
            if let Ok(task) = self.task.get_mut() {
                let _ = task.recv();
            }
            let _ = thread.join();
        }
    }
}
