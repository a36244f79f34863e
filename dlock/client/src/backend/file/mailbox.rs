//! Notifications between the processes of a Linux machine, as datagrams on abstract Unix sockets.
//!
//! Such a socket disappears with its process. It is unreachable from other network namespaces, whose waiters poll.

#[cfg(not(target_os = "linux"))]
pub(super) use self::absent::Mailbox;
#[cfg(target_os = "linux")]
pub(super) use self::linux::Mailbox;

#[cfg(target_os = "linux")]
mod linux {
    use std::net::Shutdown;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    use std::sync::Arc;
    use std::{io, thread};

    use crate::backend::notifier::Notifier;

    pub(crate) struct Mailbox {
        receiver: Arc<UnixDatagram>,
        /// This socket never blocks, so a stopped recipient cannot delay the sender.
        sender: UnixDatagram,
    }

    impl Mailbox {
        /// Delivers the topics that arrive at `address` to `notifier`. Fails if a sandbox forbids sockets.
        pub(crate) fn open(address: u64, notifier: Notifier) -> io::Result<Self> {
            let receiver = Arc::new(UnixDatagram::bind_addr(&name_of(address)?)?);
            let (own, sender) = (Arc::clone(&receiver), UnixDatagram::unbound()?);
            sender.set_nonblocking(true)?;
            thread::Builder::new().name("dlock-mailbox".to_owned()).spawn(move || {
                let mut topic = [0; 8];
                loop {
                    match own.recv(&mut topic) {
                        Ok(1..) => notifier.notify(u64::from_le_bytes(topic)),
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        _ => return,
                    }
                }
            })?;
            Ok(Self { receiver, sender })
        }

        pub(crate) fn send(&self, address: u64, topic: u64) {
            // A lost notification only delays a waiter.
            let _ =
                name_of(address).and_then(|to| self.sender.send_to_addr(&topic.to_le_bytes(), &to));
        }
    }

    impl Drop for Mailbox {
        fn drop(&mut self) {
            let _ = self.receiver.shutdown(Shutdown::Read);
        }
    }

    fn name_of(address: u64) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(format!("dlock-{address:016x}"))
    }
}

#[cfg(not(target_os = "linux"))]
mod absent {
    use std::io;

    use crate::backend::notifier::Notifier;

    pub(crate) enum Mailbox {}

    impl Mailbox {
        pub(crate) fn open(_address: u64, _notifier: Notifier) -> io::Result<Self> {
            Err(io::ErrorKind::Unsupported.into())
        }

        pub(crate) fn send(&self, _address: u64, _topic: u64) {
            match *self {}
        }
    }
}
