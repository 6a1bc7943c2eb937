//! Handlers of signals. If one cannot be installed, its signal keeps its default effect.

use std::ffi::c_int;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::Poll;
use std::{fs, future, io};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::{flag, low_level};
use tokio::signal::unix::{SignalKind, signal};

/// Whether a signal is ignored, as SIGHUP is under `nohup`. Without `/proc`, only unsafe code could find that out, so
/// SIGHUP counts as ignored there.
fn is_ignored(signal: c_int) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.map_or(signal == SIGHUP, |mask| mask >> (signal - 1) & 1 == 1)
}

/// Returns the signals that end a command. A shell ignores SIGINT for `serve &`, but scripts end that with `kill -INT`.
fn ending() -> impl Iterator<Item = c_int> {
    let hangup = if is_ignored(SIGHUP) { None } else { Some(SIGHUP) };
    [SIGTERM, SIGINT].into_iter().chain(hangup)
}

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
        for signal in ending() {
            end_if(signal, ends_at_once);
        }
    }
}

fn end_if(signal: c_int, condition: &Arc<AtomicBool>) {
    let _ = if is_first_process() {
        flag::register_conditional_shutdown(signal, exit_code(signal), Arc::clone(condition))
    } else {
        flag::register_conditional_default(signal, Arc::clone(condition))
    };
}

/// Stores a signal in `received`, unless `ends_at_once` is set or it is the second Ctrl-C.
pub(crate) fn defer(ends_at_once: &Arc<AtomicBool>, received: &Arc<AtomicUsize>) {
    for signal in ending() {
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

/// Makes a signal only set a flag.
pub(crate) fn set_on_signal(is_set: &Arc<AtomicBool>) {
    for signal in ending() {
        let _ = flag::register(signal, Arc::clone(is_set));
    }
}

/// Makes a signal that would end the process end it with this code.
pub(crate) fn exit_on_signal(code: c_int) {
    for signal in ending().filter(|signal| !is_ignored(*signal)) {
        let _ = flag::register_conditional_shutdown(signal, code, Arc::new(AtomicBool::new(true)));
    }
}

/// Returns a future that the next signal completes. Needs a runtime.
pub(crate) fn next() -> io::Result<impl Future<Output = ()>> {
    let streams = ending().map(|number| signal(SignalKind::from_raw(number)));
    let mut streams = streams.collect::<io::Result<Vec<_>>>()?;
    Ok(future::poll_fn(move |context| {
        let has_arrived = streams.iter_mut().any(|stream| stream.poll_recv(context).is_ready());
        if has_arrived { Poll::Ready(()) } else { Poll::Pending }
    }))
}

/// Asks this process alone to end.
pub(crate) fn raise() {
    let _ = low_level::raise(SIGTERM);
}
