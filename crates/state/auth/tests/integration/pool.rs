//! Tests of the bcrypt thread pool.

use std::sync::mpsc;
use std::time::Duration;

use api::Error;
use auth::{HashError, PasswordCheck, PasswordPool, PoolConfig};

use crate::support::cheap;

fn config() -> PoolConfig {
    PoolConfig {
        threads: 1,
        ..PoolConfig::new(2, cheap(), [9; 32])
    }
}

fn check_of(user: &str, password: &str, revision: u64) -> PasswordCheck {
    let hash = auth::hash(password, cheap(), [5; 16]).unwrap().into();
    PasswordCheck {
        username: user.into(),
        hash,
        revision,
    }
}

/// Verifies a password and waits for the result.
fn check(pool: &PasswordPool, check: &PasswordCheck, password: &str) -> bool {
    let (sender, receiver) = mpsc::channel();
    let _interest = pool
        .check(None, check.clone(), password, move |matches| {
            sender.send(matches).unwrap();
        })
        .unwrap();
    receiver.recv().unwrap()
}

#[test]
fn passwords_are_checked_and_hashed() {
    let pool = PasswordPool::start(config()).unwrap();
    let ann = check_of("ann", "pw", 1);
    assert!(check(&pool, &ann, "pw"));
    assert!(!check(&pool, &ann, "pW"));
    let (sender, receiver) = mpsc::channel();
    let hash = |password| {
        let sender = sender.clone();
        let done = move |hash| sender.send(hash).unwrap();
        let _interest = pool.hash(password, [1; 16], done).unwrap();
        receiver.recv().unwrap()
    };
    assert!(auth::verify("new", hash("new".into()).unwrap().as_bytes()));
    assert_eq!(hash("x".repeat(73)), Err(HashError::TooLong));
}

/// Blocks the pool's only thread until the sender is dropped.
fn block(pool: &PasswordPool) -> mpsc::Sender<()> {
    let (sender, receiver) = mpsc::channel::<()>();
    let (started, running) = mpsc::channel();
    let _interest = pool
        .hash(String::new(), [0; 16], move |_| {
            started.send(()).unwrap();
            let _ = receiver.recv();
        })
        .unwrap();
    running.recv().unwrap();
    sender
}

#[test]
fn verified_password_is_cached_until_revision_changes() {
    let pool = PasswordPool::start(config()).unwrap();
    let ann = check_of("ann", "pw", 1);
    assert!(check(&pool, &ann, "pw"));
    let blocked = block(&pool);
    assert!(
        check(&pool, &ann, "pw"),
        "served from the cache while no thread is free"
    );
    let (sender, receiver) = mpsc::channel();
    let mut interests = Vec::new();
    for (check, password) in [
        (ann.clone(), "pw "),
        (
            PasswordCheck {
                username: "bob".into(),
                ..ann.clone()
            },
            "pw",
        ),
        (
            PasswordCheck {
                hash: "$2a$".into(),
                ..ann.clone()
            },
            "pw",
        ),
        (PasswordCheck { revision: 2, ..ann }, "pw"),
    ] {
        let sender = sender.clone();
        let done = move |matches| sender.send(matches).unwrap();
        interests.push(pool.check(None, check, password, done).unwrap());
    }
    assert_eq!(pool.queued(), 4);
    assert!(receiver.try_recv().is_err(), "no other check is cached");
    drop(blocked);
    let results: Vec<bool> = receiver.iter().take(4).collect();
    assert_eq!(results, [false, true, false, true]);
}

#[test]
fn identical_checks_are_merged() {
    let logins = ["a", "b", "a"].map(|password| ("10.0.0.1:1", "ann", password));
    assert_eq!(completion_order(3, &logins), [0, 2, 1]);
}

/// Queues logins, given by address, user and password. Returns the positions of those that complete.
fn completion_order(queue: usize, logins: &[(&str, &str, &str)]) -> Vec<usize> {
    let pool = PasswordPool::start(PoolConfig { queue, ..config() }).unwrap();
    let blocked = block(&pool);
    let (sender, receiver) = mpsc::channel();
    let mut interests = Vec::new();
    for (position, (address, user, password)) in logins.iter().enumerate() {
        let sender = sender.clone();
        let check = check_of(user, "pw", 1);
        let done = move |_| sender.send(position).unwrap();
        interests.push(pool.check(address.parse().ok(), check, password, done));
    }
    drop((sender, blocked));
    receiver.iter().collect()
}

#[test]
fn clients_take_turns_even_in_a_full_queue() {
    let one_connection = ["10.0.0.1:1"; 3];
    let many_connections = ["10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3"];
    for (flood, address, user) in [
        (one_connection, "10.0.0.1:9", "ann"),
        (one_connection, "10.0.0.1:1", "bob"),
        (many_connections, "10.0.0.1:9", "bob"),
        (many_connections, "10.0.0.2:9", "ann"),
    ] {
        let logins = [
            (flood[0], "ann", "a"),
            (flood[1], "ann", "b"),
            (flood[2], "ann", "c"),
            (address, user, "pw"),
        ];
        assert_eq!(completion_order(4, &logins), [0, 3, 1, 2]);
        assert_eq!(completion_order(3, &logins), [0, 3, 1]);
    }
}

#[test]
fn full_pool_rejects_work() {
    let pool = PasswordPool::start(PoolConfig {
        queue: 2,
        ..config()
    })
    .unwrap();
    let blocked = block(&pool);
    let submit = |password: &str| pool.check(None, check_of("ann", "pw", 1), password, |_| {});
    let _first = submit("1").unwrap();
    let _second = pool.hash("2".into(), [0; 16], |_| {}).unwrap();
    assert_eq!(submit("3").err(), Some(Error::TooManyRequests));
    assert_eq!(
        pool.hash("4".into(), [0; 16], |_| {}).err(),
        Some(Error::TooManyRequests)
    );
    drop(blocked);
}

#[test]
fn new_passwords_leave_room_for_logins() {
    let pool = PasswordPool::start(PoolConfig {
        hashes: 1,
        ..config()
    })
    .unwrap();
    let blocked = block(&pool);
    let hash = || pool.hash("new".into(), [0; 16], |_| {});
    let _first = hash().unwrap();
    assert_eq!(hash().err(), Some(Error::TooManyRequests));
    let _login = pool
        .check(None, check_of("ann", "pw", 1), "pw", |_| {})
        .unwrap();
    drop(blocked);
}

#[test]
fn abandoned_checks_leave_the_queue() {
    let pool = PasswordPool::start(PoolConfig {
        queue: 2,
        ..config()
    })
    .unwrap();
    let blocked = block(&pool);
    let (sender, receiver) = mpsc::channel();
    let submit = |password: &'static str| {
        let sender = sender.clone();
        let done = move |_| sender.send(password).unwrap();
        pool.check(None, check_of("ann", "pw", 1), password, done)
            .unwrap()
    };
    for password in ["1", "2", "3", "pw"] {
        drop(submit(password));
    }
    let _waiting = submit("last");
    drop(blocked);
    assert_eq!(receiver.recv(), Ok("last"));
}

#[test]
fn only_the_significant_part_of_a_long_password_is_checked() {
    let pool = PasswordPool::start(config()).unwrap();
    let ann = check_of("ann", &"é".repeat(36), 1);
    assert!(check(&pool, &ann, &"é".repeat(100_000)));
    assert!(!check(&pool, &ann, &format!("x{}", "é".repeat(100_000))));
}

#[test]
fn dropping_the_pool_releases_waiters() {
    let pool = PasswordPool::start(config()).unwrap();
    let blocked = block(&pool);
    let (sender, receiver) = mpsc::channel();
    let _interest = pool
        .check(None, check_of("ann", "pw", 1), "pw", move |matches| {
            sender.send(matches).unwrap();
        })
        .unwrap();
    let stopper = std::thread::Builder::new()
        .spawn(move || drop(pool))
        .unwrap();
    std::thread::sleep(Duration::from_millis(20));
    drop(blocked);
    stopper.join().unwrap();
    // Either the check ran in time, or its callback was dropped.
    assert!(matches!(receiver.recv(), Ok(true) | Err(mpsc::RecvError)));
}
