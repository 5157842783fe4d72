//! Replaces the process without closing a port: the listening sockets go to a new process of the
//! same command.
//!
//! A pair of sockets connects the two, at the standard input of the new one. The old process sends
//! its listening sockets. The new one opens its services, accepts connections, and says so. The old
//! one then accepts no more, gives up the registration, and sends the ID of the instance, which the
//! new one registers again. If the new process ends before that, the old one serves on. Used by
//! `server`.

use std::future::pending;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::process::Stdio;
use std::time::Duration;

use callboard_process::open_files;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, SendAncillaryBuffer,
    SendAncillaryMessage, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Child;

use super::socket::BoundSocket;
use crate::system;

/// The environment variable with the id of the process that is replaced.
const REPLACES: &str = "CALLBOARD_SIDECAR_REPLACES";
/// How long the new process may take to read the sockets.
const SEND_MAX: Duration = Duration::from_secs(10);
/// How long the new process may take to open its services.
const READY_MAX: Duration = Duration::from_secs(60);
/// The maximum length of a message: a tag byte and the name of a port.
const MESSAGE_MAX: usize = 1_024;

/// Tag bytes: a socket of this process, a socket that the service manager also holds, and the end
/// of the list.
const OWN: u8 = b'=';
const SHARED: u8 = b'+';
const END: u8 = b'.';

/// Starts the new process as its child, and sends its id over the link.
///
/// At a stop, systemd does not wait for a main process that was not its child when it was named. So
/// this shell is the parent, and its end makes systemd adopt the new process.
const FOSTER_PARENT: &str = r#"exec 3<&0
CALLBOARD_SIDECAR_REPLACES=$$ "$@" <&3 3<&- &
echo $! >&3
exec <&- 3<&-
wait"#;

/// A new process that will replace this one.
pub(crate) struct Successor {
    /// The process itself, or its [`FOSTER_PARENT`].
    child: Child,
    /// The id of the process, if it has a foster parent.
    fostered: Option<Pid>,
    link: UnixStream,
    is_ready: bool,
}

impl Successor {
    /// Begins a hot restart: starts this binary again with the same arguments, and passes it the
    /// listening `sockets`, each with the name of its port. The two processes talk over a Unix
    /// socket pair, whose other end is the standard input of the new process.
    pub(crate) fn start<'a>(
        sockets: impl IntoIterator<Item = (String, &'a BoundSocket)>,
    ) -> io::Result<Successor> {
        let (ours, theirs) = system::handover_pair()?;
        set_socket_timeout(&ours, Timeout::Send, Some(SEND_MAX))?;
        set_socket_timeout(&ours, Timeout::Recv, Some(SEND_MAX))?;

        let mut arguments = std::env::args_os();
        // Use the path by which this process was started, so that an updated symbolic link selects
        // the new version.
        let program = arguments.next().ok_or(io::ErrorKind::NotFound)?;
        let has_systemd = std::env::var_os("NOTIFY_SOCKET").is_some();
        let mut command = if has_systemd {
            let mut shell = open_files::command("/bin/sh");
            shell.args(["-c", FOSTER_PARENT, "sh"]).arg(program);
            shell
        } else {
            open_files::command(program)
        };
        command
            .args(arguments)
            .env(REPLACES, std::process::id().to_string())
            .stdin(Stdio::from(theirs));
        let child = command.spawn()?;
        // `command` still holds `theirs`. Close that copy, or `ours` would not see the end of the
        // stream when the new process exits.
        drop(command);
        let fostered = has_systemd.then(|| receive_pid(&ours)).transpose()?;

        // Each message has a file descriptor, its name, and a tag that says whether systemd also
        // holds the socket.
        for (name, socket) in sockets {
            let tag = if socket.is_shared { SHARED } else { OWN };
            let message = [&[tag], name.as_bytes()].concat();
            send(&ours, &message, Some(socket.as_fd()))?;
        }
        send(&ours, &[END], None)?;

        Ok(Successor {
            child,
            fostered,
            link: into_tokio_stream(ours)?,
            is_ready: false,
        })
    }

    /// The ID of the new process; none when it has ended.
    pub(crate) fn pid(&self) -> Option<u32> {
        match self.fostered {
            Some(pid) => Some(pid.as_raw_nonzero().get().cast_unsigned()),
            None => self.child.id(),
        }
    }

    /// Makes the new process the main process of the systemd unit, if there is one. Otherwise
    /// systemd would take the exit of this process for the end of the service.
    pub(crate) async fn pass_to_systemd(&mut self) -> io::Result<()> {
        let Some(pid) = self.fostered.and(self.pid()) else {
            return Ok(());
        };
        self.child.kill().await?;
        sd_notify::notify(&[sd_notify::NotifyState::MainPid(pid)])
    }

    /// Returns whether the new process accepts connections.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Waits until the new process accepts connections; never returns if there is no new process.
    pub(crate) async fn ready(successor: &mut Option<Successor>) -> io::Result<()> {
        let Some(successor) = successor else {
            return pending().await;
        };

        let mut message = [0; 1];
        let read = tokio::time::timeout(READY_MAX, successor.link.read(&mut message)).await;
        let Ok(read) = read else {
            return Err(io::Error::other(format!(
                "it was not ready within {READY_MAX:?}"
            )));
        };
        if read? == 0 {
            return Err(io::Error::other(
                "it ended before it was ready; its log has the reason",
            ));
        }

        successor.is_ready = true;
        Ok(())
    }

    /// Lets the new process register the instance. The ID is empty if there is no registration.
    pub(crate) async fn release(mut self, instance: &str) -> io::Result<()> {
        self.link
            .write_all(format!("{}{instance}", char::from(END)).as_bytes())
            .await
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        if !self.is_ready {
            // Otherwise both processes would serve. Killing fails only if the new process has
            // already ended.
            if let (Some(pid), Ok(None)) = (self.fostered, self.child.try_wait()) {
                let _ = kill_process(pid, Signal::KILL);
            }
            let _ = self.child.start_kill();
        }
    }
}

/// The process that this one replaces.
#[derive(Debug)]
pub(crate) struct Predecessor {
    link: OwnedFd,
}

impl Predecessor {
    /// Returns the process that has started this one to replace it, if there is one.
    pub(crate) fn find() -> io::Result<Option<Predecessor>> {
        let replaced = std::env::var(REPLACES)
            .ok()
            .and_then(|pid| pid.parse().ok());
        let parent = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get());
        // Other descendants of that process inherit the variable too.
        if replaced.is_none() || replaced != parent {
            return Ok(None);
        }

        let link = rustix::stdio::stdin().try_clone_to_owned()?;
        // So that the end of this process closes the link.
        rustix::stdio::dup2_stdin(std::fs::File::open("/dev/null")?)?;
        Ok(Some(Predecessor { link }))
    }

    /// Receives the listening sockets of the old process.
    pub(crate) fn sockets(&self) -> io::Result<Vec<(String, BoundSocket)>> {
        let mut sockets = Vec::new();
        loop {
            let (message, socket) = receive(&self.link)?;
            let Some((&tag, name)) = message.split_first() else {
                return Err(io::ErrorKind::UnexpectedEof.into());
            };
            if tag == END {
                return Ok(sockets);
            }
            let socket = socket.ok_or(io::ErrorKind::InvalidData)?;

            let is_shared = tag == SHARED;
            let family = rustix::net::getsockname(&socket)?.address_family();
            let socket = if family == AddressFamily::UNIX {
                BoundSocket::unix(socket.into(), is_shared)
            } else {
                BoundSocket::tcp(socket.into(), is_shared)
            };
            sockets.push((String::from_utf8_lossy(name).into_owned(), socket));
        }
    }

    /// Tells the old process that this process accepts connections, and waits until it accepts no
    /// more. Returns the ID of the instance that it had registered, if there is one.
    pub(crate) async fn take_over(self) -> io::Result<Option<String>> {
        let mut link = into_tokio_stream(self.link)?;
        link.write_all(&[OWN]).await?;

        // The response is a tag byte, followed by the ID.
        let mut message = [0; MESSAGE_MAX];
        let length = link.read(&mut message).await?;
        let instance = message
            .get(1..length)
            .map(|name| String::from_utf8_lossy(name).into_owned());
        Ok(instance.filter(|instance| !instance.is_empty()))
    }
}

fn into_tokio_stream(link: OwnedFd) -> io::Result<UnixStream> {
    let link = StdUnixStream::from(link);
    link.set_nonblocking(true)?;
    UnixStream::from_std(link)
}

/// Sends one message, with a socket or without.
fn send(link: &OwnedFd, message: &[u8], socket: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let sockets = socket.map(|socket| [socket]);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if let Some(sockets) = &sockets {
        control.push(SendAncillaryMessage::ScmRights(sockets));
    }

    sendmsg(
        link,
        &[IoSlice::new(message)],
        &mut control,
        system::HANDOVER_SEND,
    )?;
    Ok(())
}

fn receive_pid(link: &OwnedFd) -> io::Result<Pid> {
    let (message, _) = receive(link)?;
    let pid = String::from_utf8_lossy(&message).trim().parse().ok();
    pid.and_then(Pid::from_raw)
        .ok_or_else(|| io::Error::other("the shell has not started the new process"))
}

/// Receives one message; an empty one when the other process has ended.
fn receive(link: &OwnedFd) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    let mut message = [0; MESSAGE_MAX];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(
        link,
        &mut [IoSliceMut::new(&mut message)],
        &mut control,
        system::HANDOVER_RECEIVE,
    )?;

    let socket = control.drain().find_map(|part| match part {
        RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
        _ => None,
    });
    Ok((message[..received.bytes].to_vec(), socket))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: hot restart")]
    fn sockets_arrive_with_their_names() {
        let (ours, theirs) = system::handover_pair().unwrap();
        let sent = BoundSocket::tcp(TcpListener::bind("127.0.0.1:0").unwrap(), true);
        send(&ours, b"+upstream web", Some(sent.as_fd())).unwrap();
        send(&ours, &[END], None).unwrap();
        let received = Predecessor { link: theirs }.sockets().unwrap();
        let [(name, socket)] = &received[..] else {
            panic!("{received:?}")
        };
        assert_eq!((name.as_str(), socket.is_shared), ("upstream web", true));
        assert_eq!(socket.address().unwrap(), sent.address().unwrap());

        let (ours, theirs) = system::handover_pair().unwrap();
        drop(ours);
        let ended = Predecessor { link: theirs }.sockets().unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::UnexpectedEof);
    }
}
