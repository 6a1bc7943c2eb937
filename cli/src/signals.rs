//! Decides what SIGTERM and SIGINT do. By default, they end the process at once, which a journal survives like
//! any crash. Commands that read a pipe first store what they have read, because a pipe cannot be read again.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{process, thread};

use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::flag;

const ENDING: [c_int; 2] = [SIGTERM, SIGINT];

/// The interval at which a waiting thread looks for a signal.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The time after a signal for which [`limit_delay`] lets a command continue.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Whether a signal ends the process at once.
static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));
/// The deferred signal, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// Whether this is the first process of a container. The kernel sends it only the signals that it handles.
pub(crate) fn is_first_process() -> bool {
    process::id() == 1
}

/// Installs the handlers of all commands. If one cannot be installed, its signal keeps its default effect.
pub(crate) fn install() {
    // A write past the file size limit (`ulimit -f`) then fails like one to a full disk.
    let _ = flag::register(SIGXFSZ, Arc::default());
    if is_first_process() {
        ENDING.into_iter().for_each(|signal| end_if(signal, &ENDS_AT_ONCE));
    }
}

fn end_if(signal: c_int, condition: &Arc<AtomicBool>) {
    let _ = match is_first_process() {
        true => flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(condition)),
        false => flag::register_conditional_default(signal, Arc::clone(condition)),
    };
}

/// Leaves the signals to the handlers that the command has installed.
pub(crate) fn leave_to_command() {
    ENDS_AT_ONCE.store(false, Ordering::SeqCst);
}

/// Lets the command continue after a signal, which it finds with [`received`]. A second Ctrl-C ends it at once. A
/// second SIGTERM does not, because programs such as `timeout` send two.
pub(crate) fn defer() {
    for signal in ENDING {
        end_if(signal, &ENDS_AT_ONCE);
        let _ = flag::register_usize(signal, Arc::clone(&RECEIVED), signal.unsigned_abs() as usize);
    }
    let was_interrupted = Arc::default();
    end_if(SIGINT, &was_interrupted);
    let _ = flag::register(SIGINT, was_interrupted);
    leave_to_command();
}

/// Ends the process soon after a deferred signal, even if the command waits for the reader of its output.
pub(crate) fn limit_delay() {
    let _ = thread::Builder::new().name("signals".into()).spawn(|| {
        while received().is_none() {
            thread::sleep(4 * CHECK_INTERVAL);
        }
        thread::sleep(DELAY_MAX);
        end_if_received();
    });
}

/// Runs a call that can wait for ever, and during which the command has nothing to store.
pub(crate) fn undeferred<T>(call: impl FnOnce() -> T) -> T {
    let before = ENDS_AT_ONCE.swap(true, Ordering::SeqCst);
    end_if_received();
    let result = call();
    ENDS_AT_ONCE.store(before, Ordering::SeqCst);
    result
}

/// Returns the deferred signal.
pub(crate) fn received() -> Option<c_int> {
    c_int::try_from(RECEIVED.load(Ordering::Relaxed)).ok().filter(|signal| *signal != 0)
}

/// Ends the process by the deferred signal, so that its parent does not take it for complete.
pub(crate) fn end_if_received() {
    let Some(signal) = received() else { return };
    if !is_first_process() {
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
    signal_hook::low_level::exit(128 + signal);
}
