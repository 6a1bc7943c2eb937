//! Handlers of signals. If one cannot be installed, its signal keeps its default effect.

use std::ffi::c_int;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::{flag, low_level};
use tokio::signal::unix::{SignalKind, signal};

const ENDING: [c_int; 2] = [SIGTERM, SIGINT];
const ENDING_OR_HANGUP: [c_int; 3] = [SIGHUP, SIGINT, SIGTERM];

/// Whether this is the first process of a container. The kernel sends it only the signals that it handles.
pub(super) fn is_first_process() -> bool {
    std::process::id() == 1
}

/// Returns the code that a shell reports for a process that this signal has ended.
pub(super) const fn exit_code(signal: c_int) -> c_int {
    128 + signal
}

/// Installs the handlers that all commands need.
pub(crate) fn install(ends_at_once: &Arc<AtomicBool>) {
    // A write past the file size limit (`ulimit -f`) then fails like one to a full disk.
    let _ = flag::register(SIGXFSZ, Arc::default());
    if is_first_process() {
        ENDING.into_iter().for_each(|signal| end_if(signal, ends_at_once));
    }
}

fn end_if(signal: c_int, condition: &Arc<AtomicBool>) {
    let _ = match is_first_process() {
        true => flag::register_conditional_shutdown(signal, exit_code(signal), Arc::clone(condition)),
        false => flag::register_conditional_default(signal, Arc::clone(condition)),
    };
}

/// Stores a signal in `received`, unless `ends_at_once` is set or it is the second Ctrl-C.
pub(crate) fn defer(ends_at_once: &Arc<AtomicBool>, received: &Arc<AtomicUsize>) {
    for signal in ENDING {
        end_if(signal, ends_at_once);
        let _ = flag::register_usize(signal, Arc::clone(received), signal.unsigned_abs() as usize);
    }
    let was_interrupted = Arc::default();
    end_if(SIGINT, &was_interrupted);
    let _ = flag::register(SIGINT, was_interrupted);
}

/// Ends the process as the deferred signal would have.
pub(crate) fn end_by(signal: c_int) -> ! {
    if !is_first_process() {
        let _ = low_level::emulate_default_handler(signal);
    }
    low_level::exit(exit_code(signal))
}

/// Makes a signal, or the end of the terminal, only set a flag.
pub(crate) fn set_on_signal(is_set: &Arc<AtomicBool>) {
    for signal in ENDING_OR_HANGUP {
        let _ = flag::register(signal, Arc::clone(is_set));
    }
}

/// Makes a signal, or the end of the terminal, end the process with this code.
pub(crate) fn exit_on_signal(code: c_int) {
    for signal in ENDING_OR_HANGUP {
        let _ = flag::register_conditional_shutdown(signal, code, Arc::new(AtomicBool::new(true)));
    }
}

/// Returns a future that the next signal completes. Needs a runtime.
pub(crate) fn next() -> io::Result<impl Future<Output = ()>> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Asks this process alone to end.
pub(crate) fn raise() {
    let _ = low_level::raise(SIGTERM);
}
