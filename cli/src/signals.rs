//! Decides what signals such as Ctrl-C do. By default, they end the process at once, which a journal survives
//! like any crash. Commands that read a pipe first store what they have read, because it cannot be read again.

use std::ffi::c_int;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;
use std::time::Duration;

use crate::platform::signals as system;

/// The interval at which a waiting thread looks for a signal.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The time after a signal for which [`limit_delay`] lets a command continue.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Whether a signal ends the process at once.
static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));
/// The deferred signal, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);
/// Whether [`defer`] was called.
static IS_DEFERRED: AtomicBool = AtomicBool::new(false);
/// The code with which a deferred signal ends the process, if the command has chosen one.
static EXIT_CODE: OnceLock<c_int> = OnceLock::new();

/// Installs the handlers of all commands. If one cannot be installed, its signal keeps its default effect.
pub(crate) fn install() {
    system::install(&ENDS_AT_ONCE);
}

/// Makes a signal only set the returned flag.
pub(crate) fn as_flag() -> Arc<AtomicBool> {
    let is_set = Arc::default();
    system::set_on_signal(&is_set);
    leave_to_command();
    is_set
}

/// Makes a signal only complete the returned future. Needs a runtime.
pub(crate) fn as_future() -> io::Result<impl Future<Output = ()>> {
    system::next().inspect(|_| leave_to_command())
}

/// Makes a signal end the process with this exit code. Deferred signals stay deferred.
pub(crate) fn as_exit_code(code: c_int) {
    if IS_DEFERRED.load(Ordering::SeqCst) {
        EXIT_CODE.get_or_init(|| code);
        return;
    }
    system::exit_on_signal(code);
    leave_to_command();
}

/// Sends this process a signal when its standard input ends, which it does if the parent is killed.
pub(crate) fn raise_at_end_of_input() {
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        system::raise();
    });
}

/// Leaves the signals to the handlers that the command has installed.
fn leave_to_command() {
    ENDS_AT_ONCE.store(false, Ordering::SeqCst);
}

/// Lets the command continue after a signal, which it finds with [`received`]. A second Ctrl-C ends it at once. A
/// second SIGTERM does not, because programs such as `timeout` send two.
pub(crate) fn defer() {
    IS_DEFERRED.store(true, Ordering::SeqCst);
    system::defer(&ENDS_AT_ONCE, &RECEIVED);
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

/// Waits for a deferred signal. Needs a runtime.
pub(crate) async fn until_received() {
    if !IS_DEFERRED.load(Ordering::SeqCst) {
        return std::future::pending().await;
    }
    while received().is_none() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Ends the process by the deferred signal, so that its parent does not take it for complete.
pub(crate) fn end_if_received() {
    if let Some(signal) = received() {
        match EXIT_CODE.get() {
            Some(code) => std::process::exit(*code),
            None => system::end_by(signal),
        }
    }
}
