//! Answers other processes on a Unix socket. Its threads need no GIL, so a busy owner delays no guest.

use std::io::{self, BufReader, Read as _, Write as _};
use std::mem::ManuallyDrop;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, thread};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{Mode, chmod, fchmod};
use socket2::{Domain, SockAddr, Socket, Type};

use crate::failure::Kind;
use crate::journals::Journals;
use crate::request::{Answer, frame};

/// How long a stopped guest can delay the end of its connection. Only a page fills a socket, and it can be read again.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after a failure to accept, such as a lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(10);

pub struct Server {
    socket: PathBuf,
    stop: UnixStream,
    /// A forked child must not detach a thread that it does not have.
    thread: ManuallyDrop<thread::JoinHandle<()>>,
}

impl Server {
    pub fn start(journals: Arc<Journals>, socket: PathBuf, greeting: Vec<u8>) -> io::Result<Self> {
        let (listener, (stop, stopped)) = (listen(&socket)?, UnixStream::pair()?);
        let thread = thread::Builder::new().name("strandline-owner".into());
        let thread = thread.spawn(move || accept(listener, &stopped, &journals, &greeting))?;
        Ok(Self { socket, stop, thread: ManuallyDrop::new(thread) })
    }

    /// Returns when every request has its answer.
    pub fn stop(self) {
        let _ = fs::remove_file(self.socket);
        let _ = self.stop.shutdown(Shutdown::Both);
        let _ = ManuallyDrop::into_inner(self.thread).join();
    }
}

/// Replaces the socket of a killed owner. Like the journals, the new one is private, and it is so before it listens.
fn listen(path: &Path) -> io::Result<UnixListener> {
    let (socket, private) = (Socket::new(Domain::UNIX, Type::STREAM, None)?, Mode::RUSR | Mode::WUSR);
    let _ = fs::remove_file(path);
    // Only Linux can set the mode without a path, which could become a link meanwhile.
    let is_private = cfg!(target_os = "linux") && fchmod(&socket, private).is_ok();
    socket.bind(&SockAddr::unix(path)?)?;
    if !is_private {
        chmod(path, private)?;
    }
    // A script of root must not shut out the user of the directory. For others, this changes nothing.
    let _ = lchown(path, Some(fs::metadata(path.with_file_name("."))?.uid()), None);
    socket.listen(1024)?;
    socket.set_nonblocking(true)?;
    Ok(OwnedFd::from(socket).into())
}

fn accept(listener: UnixListener, stopped: &UnixStream, journals: &Journals, greeting: &[u8]) {
    thread::scope(|threads| {
        let mut guests = Vec::<Weak<UnixStream>>::new();
        loop {
            let mut ready = [PollFd::new(stopped, PollFlags::IN), PollFd::new(&listener, PollFlags::IN)];
            if poll(&mut ready, None).is_ok() && !ready[0].revents().is_empty() {
                break;
            }
            let Ok((guest, _)) = listener.accept().inspect_err(|_| thread::sleep(PAUSE)) else { continue };
            let guest = Arc::new(guest);
            guests.retain(|guest| guest.strong_count() > 0);
            guests.push(Arc::downgrade(&guest));
            // Without a thread, the guest gets no greeting, and tries again.
            let thread = thread::Builder::new().name("strandline-guest".into());
            let _ = thread.spawn_scoped(threads, move || answer(&guest, journals, greeting));
        }
        drop(listener);
        guests.iter().filter_map(Weak::upgrade).for_each(|guest| _ = guest.shutdown(Shutdown::Read));
    });
}

fn answer(mut guest: &UnixStream, journals: &Journals, greeting: &[u8]) -> io::Result<()> {
    guest.set_nonblocking(false)?;
    guest.set_write_timeout(Some(WRITE_TIMEOUT))?;
    guest.write_all(&[&(greeting.len() as u64).to_le_bytes(), greeting].concat())?;
    let (mut input, mut length) = (BufReader::new(guest), [0; 8]);
    while input.read_exact(&mut length).is_ok() {
        let mut bytes = Vec::new();
        input.by_ref().take(u64::from_le_bytes(length)).read_to_end(&mut bytes)?;
        // A part of a request is invalid too.
        let Ok(request) = postcard::from_bytes(&bytes) else { break };
        guest.write_all(&frame(&journals.call(&request)))?;
    }
    // This answers a request that is on its way, so that the guest can repeat it.
    guest.write_all(&frame(&Err::<Answer, _>(Kind::OwnerLeft.with(""))))
}
