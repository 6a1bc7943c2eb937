//! A runtime that can be dropped anywhere, also inside a task.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Dropping it cancels the tasks of the runtime and ends its threads, but does not wait for them.
pub(crate) struct Detached {
    pub(crate) handle: Handle,
    runtime: Option<Runtime>,
}

impl Detached {
    pub(crate) fn build(builder: &mut Builder) -> io::Result<Self> {
        let runtime = builder.build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.as_ref().expect("only a drop takes the runtime").block_on(future)
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
