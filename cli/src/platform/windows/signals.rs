//! The events of a console take the place of signals: Ctrl-C, Ctrl-Break, closing the console, and the shutdown
//! of the system. After the last two, Windows leaves the process only a few seconds.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::{io, process, thread};

use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};
use tokio::sync::Notify;
use windows_sys::Win32::Foundation::STATUS_CONTROL_C_EXIT;

/// The effect of an event. Its argument is true if the user has pressed a key.
type Action = Box<dyn Fn(bool) + Send>;

/// With no action, nothing listens, and Windows ends the process at the first event.
static ACTION: Mutex<Option<Action>> = Mutex::new(None);

/// Replaces the action for all later events.
fn on_event(action: impl Fn(bool) + Send + 'static) -> io::Result<()> {
    let mut current = ACTION.lock().unwrap_or_else(PoisonError::into_inner);
    if current.is_none() {
        listen()?;
    }
    *current = Some(Box::new(action));
    Ok(())
}

/// Listens until the process ends. Without a listener, closing the console would end the process at once.
fn listen() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let entered = runtime.enter();
    let mut interrupt = ctrl_c()?;
    let mut pause = ctrl_break()?;
    let mut close = ctrl_close()?;
    let mut shutdown = ctrl_shutdown()?;
    drop(entered);

    let events = async move {
        loop {
            let is_key = tokio::select! {
                _ = interrupt.recv() => true,
                _ = pause.recv() => true,
                _ = close.recv() => false,
                _ = shutdown.recv() => false,
            };
            act(is_key);
        }
    };
    thread::Builder::new().name("console".into()).spawn(move || runtime.block_on(events)).map(drop)
}

fn act(is_key: bool) {
    match &*ACTION.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(action) => action(is_key),
        None => end(),
    }
}

fn end() -> ! {
    process::exit(STATUS_CONTROL_C_EXIT)
}

/// Installs the handlers that all commands need. Here, they need none.
pub(crate) const fn install(_ends_at_once: &Arc<AtomicBool>) {}

/// Notes an event in `received`, unless `ends_at_once` is set or it is the second key.
pub(crate) fn defer(ends_at_once: &Arc<AtomicBool>, received: &Arc<AtomicUsize>) {
    let ends_at_once = Arc::clone(ends_at_once);
    let received = Arc::clone(received);
    let _ = on_event(move |is_key| {
        let is_second = received.swap(1, Ordering::SeqCst) != 0;
        if (is_second && is_key) || ends_at_once.load(Ordering::SeqCst) {
            end();
        }
    });
}

/// Ends the process as the deferred event would have. All events have the same exit code.
pub(crate) fn end_by(_signal: c_int) -> ! {
    end()
}

/// Makes an event only set a flag.
pub(crate) fn set_on_signal(is_set: &Arc<AtomicBool>) {
    let is_set = Arc::clone(is_set);
    let _ = on_event(move |_| is_set.store(true, Ordering::SeqCst));
}

/// Makes an event end the process with this code.
pub(crate) fn exit_on_signal(code: c_int) {
    let _ = on_event(move |_| process::exit(code));
}

/// Returns a future that the next event completes.
pub(crate) fn next() -> io::Result<impl Future<Output = ()>> {
    static EVENT: Notify = Notify::const_new();
    on_event(|_| EVENT.notify_one())?;
    Ok(EVENT.notified())
}

/// Asks this process alone to end. A real event would reach all processes of the console.
pub(crate) fn raise() {
    let is_key = false;
    act(is_key);
}
