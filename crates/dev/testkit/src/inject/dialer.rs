//! Finds the process that has opened a loopback connection, through `/proc`.

use std::collections::HashMap;
use std::fs;

/// Returns the key of the process in `pids` that owns the socket with these local and remote ports.
pub(super) fn find(ports: (u16, u16), pids: HashMap<u64, u32>) -> Option<u64> {
    let socket = format!("socket:[{}]", inode(ports)?);
    let owns = |pid: u32| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter();
        let mut files = descriptors.flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == *socket))
    };
    let mut pids = pids.into_iter();
    pids.find_map(|(key, pid)| owns(pid).then_some(key))
}

fn inode((local, remote): (u16, u16)) -> Option<String> {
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
