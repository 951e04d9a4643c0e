//! Finds the process that has opened a loopback connection.

use std::collections::HashMap;
use std::fs;

use rustix::net::{self, AddressFamily, SocketFlags, SocketType, netlink};

/// Returns the key of the process in `pids` that owns the socket with these local and remote ports.
pub(super) fn find(ports: (u16, u16), pids: HashMap<u64, u32>) -> Option<u64> {
    let socket = format!(
        "socket:[{}]",
        diagnosed_inode(ports).or_else(|| listed_inode(ports))?
    );
    let owns = |pid: u32| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter();
        let mut files = descriptors.flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == *socket))
    };
    let mut pids = pids.into_iter();
    pids.find_map(|(key, pid)| owns(pid).then_some(key))
}

/// Asks the kernel for one socket; see `sock_diag(7)`. An etcd follower dials for most renewals, and
/// listing all sockets that often would take more CPU than the members.
fn diagnosed_inode((local, remote): (u16, u16)) -> Option<String> {
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const NLM_F_REQUEST: [u8; 2] = 1_u16.to_ne_bytes();
    const IPV4_TCP: [u8; 4] = [2, 6, 0, 0];
    const ALL_STATES: [u8; 4] = [0xff; 4];
    const NO_COOKIE: [u8; 8] = [0xff; 8];
    const LOOPBACK: [u8; 16] = (0x7f00_0001_u128 << 96).to_be_bytes();
    const INODE_OFFSET: usize = 84;
    let header = [
        &72_u32.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY,
        &NLM_F_REQUEST,
        &[0; 8],
    ];
    let ports = [local.to_be_bytes(), remote.to_be_bytes()].concat();
    let id = [&ports[..], &LOOPBACK, &LOOPBACK, &[0; 4], &NO_COOKIE];
    let request = [&header.concat()[..], &IPV4_TCP, &ALL_STATES, &id.concat()].concat();
    let family = AddressFamily::NETLINK;
    let protocol = Some(netlink::SOCK_DIAG);
    let socket =
        net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol).ok()?;
    let mut response = [0; 512];
    rustix::io::write(&socket, &request).ok()?;
    rustix::io::read(&socket, &mut response).ok()?;
    let inode = u32::from_ne_bytes(*response[INODE_OFFSET..].first_chunk()?);
    (response[4..6] == SOCK_DIAG_BY_FAMILY).then(|| inode.to_string())
}

fn listed_inode((local, remote): (u16, u16)) -> Option<String> {
    const INODE_COLUMN: usize = 9;
    // The kernel lists sockets page by page, and can skip one while others are being closed.
    const ATTEMPTS: usize = 3;
    let loopback = u32::from_ne_bytes([127, 0, 0, 1]);
    let addresses = format!(":{local:04X} {loopback:08X}:{remote:04X} ");
    (0..ATTEMPTS).find_map(|_| {
        let table = fs::read_to_string("/proc/net/tcp").ok()?;
        let line = table.lines().find(|line| line.contains(&addresses))?;
        line.split_whitespace().nth(INODE_COLUMN).map(str::to_owned)
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn connection_belongs_to_the_process_that_has_dialed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = listener.local_addr().unwrap();
        let stream = TcpStream::connect(target).unwrap();
        let ports = (stream.local_addr().unwrap().port(), target.port());
        let pids = [
            (1, std::os::unix::process::parent_id()),
            (2, std::process::id()),
        ];
        assert_eq!(super::find(ports, pids.into()), Some(2));
    }
}
