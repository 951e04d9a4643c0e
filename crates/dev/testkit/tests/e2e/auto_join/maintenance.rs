//! `--maintenance-mode`. The chart's tests recover a lost quorum with it.

use std::fs;
use std::net::TcpStream;

use super::{assert_alive_and_unready, form, has_key, log_line};

#[test]
fn maintenance_mode_stays_alive_on_unreadable_data_and_leaves_it_alone() {
    let mut server = form(1, &[]).remove(0);
    server.stop();
    let database = server.data_dir().join("member/snap/db");
    let intact = fs::read(&database).unwrap();
    fs::write(&database, "garbage").unwrap();

    server.add_arg("--maintenance-mode");
    server.respawn();
    log_line(&server, &["in maintenance mode"]);
    assert_alive_and_unready(&server);
    assert!(TcpStream::connect(server.peer_endpoint()).is_err());
    server.stop();
    assert_eq!(fs::read(&database).unwrap(), b"garbage");

    fs::write(&database, intact).unwrap();
    server.remove_arg("--maintenance-mode");
    server.respawn();
    has_key(&server);
}
