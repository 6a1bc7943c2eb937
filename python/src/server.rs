//! Answers other processes on a Unix socket. Its threads need no GIL, so a busy owner delays no guest.

use std::io::{self, BufReader, Read as _, Write as _};
use std::mem::ManuallyDrop;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{Mode, chmod, fchmod};
use socket2::{Domain, SockAddr, Socket, Type};
use strandline::core::storage::receipt::Receipt;

use crate::answer::encode;
use crate::calls::Calls;
use crate::failure::Kind;
use crate::journals::descriptors_max;
use crate::request::{Request, frame};

/// How long a stopped guest can delay the end of its connection. Only a page fills a socket, and it can be read again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a failure to accept, such as a lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(10);
/// The most connections at a time. Each has a thread. Further guests wait until older connections have ended.
const GUESTS_MAX: usize = 128;
/// A new connection has this long to send its first request before it can be ended to make room.
const STAY: Duration = Duration::from_millis(250);
/// The first byte of a receipt. An answer begins with 0 or 1.
const RECEIPT: u8 = 2;

pub struct Server {
    socket: PathBuf,
    stop: UnixStream,
    /// A forked child must not detach a thread that it does not have.
    thread: ManuallyDrop<thread::JoinHandle<()>>,
}

impl Server {
    pub fn start(calls: Arc<Calls>, socket: PathBuf, greeting: Vec<u8>) -> io::Result<Self> {
        let listener = listen(&socket)?;
        let (stop, stopped) = UnixStream::pair()?;
        let thread = thread::Builder::new().name("strandline-owner".into());
        let thread = thread.spawn(move || accept(listener, &stopped, &calls, &greeting))?;
        Ok(Self { socket, stop, thread: ManuallyDrop::new(thread) })
    }

    /// Returns when every request has its answer.
    pub fn stop(self) {
        let _ = fs::remove_file(self.socket);
        let _ = self.stop.shutdown(Shutdown::Both);
        let _ = ManuallyDrop::into_inner(self.thread).join();
    }
}

/// Replaces the socket of a killed owner. The new one is made private, like the journals, before it listens.
fn listen(path: &Path) -> io::Result<UnixListener> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    let private = Mode::RUSR | Mode::WUSR;
    let _ = fs::remove_file(path);
    // Only Linux can set the mode without a path, which could become a link meanwhile.
    let is_private = cfg!(target_os = "linux") && fchmod(&socket, private).is_ok();
    socket.bind(&SockAddr::unix(path)?)?;
    if !is_private {
        chmod(path, private)?;
    }
    // A script of root must not shut out the user of the directory. For others, this changes nothing.
    let directory = fs::metadata(path.with_file_name("."))?;
    let _ = lchown(path, Some(directory.uid()), None);

    socket.listen(1024)?;
    socket.set_nonblocking(true)?;
    Ok(OwnedFd::from(socket).into())
}

fn accept(listener: UnixListener, stopped: &UnixStream, calls: &Calls, greeting: &[u8]) {
    thread::scope(|threads| {
        let mut guests = Vec::<Guest>::new();
        loop {
            let mut ready = [PollFd::new(stopped, PollFlags::IN), PollFd::new(&listener, PollFlags::IN)];
            if poll(&mut ready, None).is_ok() && !ready[0].revents().is_empty() {
                break;
            }

            guests.retain(|guest| guest.stream.strong_count() > 0);
            if guests.len() >= GUESTS_MAX.min(descriptors_max()) {
                let oldest = &guests[..guests.len() / 4];
                for guest in oldest {
                    if guest.since.elapsed() > STAY {
                        guest.dismiss();
                    }
                }
                thread::sleep(PAUSE);
                continue;
            }

            let Ok((guest, _)) = listener.accept() else {
                thread::sleep(PAUSE);
                continue;
            };
            let guest = Arc::new(guest);
            guests.push(Guest { stream: Arc::downgrade(&guest), since: Instant::now() });
            // Without a thread, the guest gets no greeting, and tries again.
            let thread = thread::Builder::new().name("strandline-guest".into());
            let _ = thread.spawn_scoped(threads, move || answer(&guest, calls, greeting));
        }
        drop(listener);
        for guest in &guests {
            guest.dismiss();
        }
    });
}

/// An accepted connection. The thread that answers it owns the stream.
struct Guest {
    stream: Weak<UnixStream>,
    since: Instant,
}

impl Guest {
    /// Ends the connection after its current request. The guest connects again for its next one.
    fn dismiss(&self) {
        if let Some(stream) = self.stream.upgrade() {
            let _ = stream.shutdown(Shutdown::Read);
        }
    }
}

fn answer(guest: &UnixStream, calls: &Calls, greeting: &[u8]) -> io::Result<()> {
    let send = |bytes: &[u8]| (&*guest).write_all(bytes);
    guest.set_nonblocking(false)?;
    guest.set_write_timeout(Some(WRITE_TIMEOUT))?;
    let greeting_length = (greeting.len() as u64).to_le_bytes();
    send(&[&greeting_length, greeting].concat())?;

    let mut input = BufReader::new(guest);
    let mut header = [0; 8];
    while input.read_exact(&mut header).is_ok() {
        let length = u64::from_le_bytes(header);
        let mut bytes = Vec::new();
        input.by_ref().take(length).read_to_end(&mut bytes)?;
        if bytes.len() as u64 != length {
            break;
        }
        let Ok(request) = Request::decode(&bytes) else { break };

        // The guest has read all earlier messages, so this does not block. It fails if the guest has left.
        let announce = |Receipt { first, time }| {
            let receipt = (RECEIPT, first.get().to_le_bytes(), time.as_millis().to_le_bytes());
            _ = send(&frame(&receipt));
        };
        let answer = calls.call(&request, announce);
        send(&encode(answer))?;
    }
    // This answers a request that is on its way, so that the guest can repeat it.
    send(&encode(Err(Kind::OwnerLeft.with(""))))
}
