//! Loopback port reservation across test processes.
//!
//! Binding port 0 and closing the socket would race with every other test on the machine. Instead,
//! a port is reserved with a lock file, which all test processes respect and which the kernel
//! unlocks when its holder exits.

use std::fs::{File, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};

use socket2::{Domain, Socket, Type};

use crate::wait;

/// Reserved ports lie below Linux's ephemeral range, so that outgoing connections never collide
/// with them.
const FIRST_PORT: u16 = 20_000;
const PORT_COUNT: u16 = 12_000;

/// Directory of the lock files. It is the same for all runs on a machine, regardless of `TMPDIR`.
const LOCK_DIR: &str = "/tmp/stele-test-ports";

static NEXT_OFFSET: AtomicU16 = AtomicU16::new(0);

/// A reserved port, released on drop.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _lock: File,
}

impl Port {
    /// Reserves a port that is unused on 127.0.0.1.
    ///
    /// # Panics
    /// If no port is left, or the lock directory cannot be created.
    pub fn reserve() -> Self {
        let start = (std::process::id() as u16).wrapping_mul(37) % PORT_COUNT;
        for _ in 0..PORT_COUNT {
            let step = NEXT_OFFSET.fetch_add(1, Ordering::Relaxed) % PORT_COUNT;
            let number = FIRST_PORT + (start + step) % PORT_COUNT;
            let Ok(lock) = open_lock_file(number) else {
                continue;
            };
            if lock.try_lock().is_ok() && is_free(number) {
                return Self {
                    number,
                    _lock: lock,
                };
            }
        }
        panic!(
            "no free port between {FIRST_PORT} and {}",
            FIRST_PORT + PORT_COUNT
        );
    }

    /// Reserves a specific port, such as one stored in a data directory. Waits if another test
    /// holds it.
    ///
    /// # Panics
    /// If the port does not become free in time.
    pub fn exactly(number: u16) -> Self {
        let lock = open_lock_file(number).expect("a lock file can be made");
        wait::until(3 * wait::TIMEOUT, || {
            (lock.try_lock().is_ok() && is_free(number)).then_some(())
        })
        .unwrap_or_else(|| panic!("port {number} is not free"));
        Self {
            number,
            _lock: lock,
        }
    }

    /// Returns the port number.
    pub fn number(&self) -> u16 {
        self.number
    }
}

/// Opens the lock file of a port. All users share the files, and reading is enough to lock one.
fn open_lock_file(number: u16) -> std::io::Result<File> {
    if std::fs::create_dir(LOCK_DIR).is_ok() {
        std::fs::set_permissions(LOCK_DIR, Permissions::from_mode(0o1777))?;
    }
    let path = Path::new(LOCK_DIR).join(number.to_string());
    File::create_new(&path).or_else(|_| File::open(&path))
}

/// Returns whether nothing is listening on a port.
///
/// Binds without listening. A process that another test is spawning briefly inherits the socket,
/// and a listening one would keep the server from binding the port.
fn is_free(number: u16) -> bool {
    let bind = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, number)).into())
    };
    let bound: std::io::Result<()> = bind();
    bound.is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn port_is_free_unless_a_listener_holds_it() {
        let port = Port::reserve();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.number())).unwrap();
        assert!(!is_free(port.number()));
        drop(listener);
        // A process that another test is spawning may briefly hold the socket.
        let free = || is_free(port.number()).then_some(());
        wait::until(wait::TIMEOUT, free).expect("it is free again");
    }
}
