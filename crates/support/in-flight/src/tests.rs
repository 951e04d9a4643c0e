use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll, Wake, Waker};

use super::*;

const MIB: usize = 1 << 20;

fn enqueue(pool: &InFlight, port: u16, mebibytes: usize) -> Reservation {
    pool.enqueue(Some(([10, 0, 0, 1], port).into()), mebibytes * MIB)
}

fn state(reservation: &mut Reservation) -> Poll<Result<(), Rejected>> {
    reservation.poll_granted(&Context::from_waker(Waker::noop()))
}

fn is_granted(reservation: &mut Reservation) -> bool {
    state(reservation) == Poll::Ready(Ok(()))
}

#[test]
fn reservation_of_any_size_proceeds_alone() {
    let pool = InFlight::new(10 * MIB);
    let _charge = pool.charge(12 * MIB);
    let mut first = enqueue(&pool, 1, 100);
    let mut second = enqueue(&pool, 2, 100);
    assert!(is_granted(&mut first) && !is_granted(&mut second));
    drop(first);
    assert!(is_granted(&mut second));
}

#[test]
fn charges_leave_half_of_the_pool_to_reservations() {
    let pool = InFlight::new(10 * MIB);
    let charge = pool.charge(10 * MIB);
    let mut held: Vec<_> = (0..6).map(|port| enqueue(&pool, port, 1)).collect();
    assert_eq!(pool.usage().waiting, 1);
    drop(charge);
    assert!(held.iter_mut().all(is_granted));
}

#[test]
fn client_with_many_requests_waits_behind_others() {
    let pool = InFlight::new(10 * MIB);
    let mut flood: Vec<_> = (0..20).map(|_| enqueue(&pool, 1, 10)).collect();
    let mut modest = enqueue(&pool, 2, 10);
    assert!(!is_granted(&mut modest));
    flood.remove(0);
    assert!(is_granted(&mut modest));
}

#[test]
fn one_client_leaves_half_of_the_pool_to_others() {
    let pool = InFlight::new(10 * MIB);
    let flood: Vec<_> = (0..20).map(|_| enqueue(&pool, 1, 1)).collect();
    assert_eq!(pool.usage().used, 5 * MIB);
    assert_eq!(flood[0].demand(), Demand::OwnClient);
    let mut other = enqueue(&pool, 2, 1);
    assert!(is_granted(&mut other));
    assert_eq!(other.demand(), Demand::None);
}

#[test]
fn slow_clients_with_many_requests_leave_room_for_another() {
    let pool = InFlight::new(64 * MIB);
    let _slow: Vec<_> = (0..400).map(|call| enqueue(&pool, call / 100, 1)).collect();
    assert!(is_granted(&mut enqueue(&pool, 9, 1)));
}

#[test]
fn shares_of_busy_clients_even_out() {
    let pool = InFlight::new(60 * MIB);
    let flood = |port| -> Vec<_> { (0..100).map(|_| enqueue(&pool, port, 1)).collect() };
    let mut floods = [flood(1), flood(2)];
    for turn in 0..60 {
        floods[turn % 2].remove(0);
    }
    let granted = floods
        .each_mut()
        .map(|flood| flood.iter_mut().position(|it| !is_granted(it)));
    assert_eq!(granted, [Some(20); 2]);
}

#[test]
fn modest_request_passes_the_large_ones_of_its_connection() {
    let pool = InFlight::new(10 * MIB);
    let mut flood: Vec<_> = (0..200).map(|port| enqueue(&pool, port % 3, 1)).collect();
    let mut modest = pool.enqueue(Some(([10, 0, 0, 1], 0).into()), 20_000);
    flood.remove(0);
    assert!(is_granted(&mut modest));
}

#[test]
fn room_of_a_stalled_holder_goes_to_the_newest_waiter() {
    let pool = InFlight::new(MIB);
    let mut stalled: Vec<_> = (0..20).map(|port| enqueue(&pool, port, 1)).collect();
    let mut modest = enqueue(&pool, 99, 1);
    stalled.remove(0).set_depends_on_client(true);
    assert!(is_granted(&mut modest));
    drop(modest);
    assert!(is_granted(&mut stalled[0]));
}

#[test]
fn overdrawn_pool_rejects_the_last_waiter() {
    let pool = InFlight::new(10 * MIB);
    let mut flood: Vec<_> = (0..5).map(|_| enqueue(&pool, 1, 10)).collect();
    let _buffered = pool.charge(16 * MIB);
    let mut modest = enqueue(&pool, 2, 10);
    assert_eq!(state(&mut flood[4]), Poll::Ready(Err(Rejected)));
    assert!(state(&mut modest).is_pending() && state(&mut flood[3]).is_pending());
    assert_eq!(pool.take_evictions(), 1);
}

#[test]
fn release_wakes_the_waiter_and_returns_everything() {
    struct Flag(AtomicBool);
    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }
    let pool = InFlight::new(MIB);
    let flag = Arc::new(Flag(AtomicBool::new(false)));
    let mut holder = enqueue(&pool, 1, 1);
    assert!(is_granted(&mut holder));
    holder.resize(3 * MIB);
    let mut waiter = enqueue(&pool, 1, 1);
    let canceled = enqueue(&pool, 1, 1);
    let waker = Waker::from(Arc::clone(&flag));
    assert!(
        waiter
            .poll_granted(&Context::from_waker(&waker))
            .is_pending()
    );
    assert_eq!((pool.usage().used, pool.usage().waiting), (3 * MIB, 2));
    drop((canceled, holder));
    assert!(flag.0.load(Relaxed));
    // It was granted, but has not noticed.
    drop(waiter);
    assert_eq!((pool.usage().used, pool.usage().waiting), (0, 0));
}

#[test]
fn each_server_has_its_own_pools() {
    let limit = |budget: Option<u64>| {
        let group = threads::Group::new(tracing::Span::none(), drop);
        let _entered = group.enter();
        if let Some(bytes) = budget {
            set_budget(bytes);
        }
        InFlight::responses().usage().limit
    };
    assert_eq!((limit(Some(64 << 20)), limit(None)), (16 * MIB, 256 * MIB));
}

#[test]
fn pool_is_busy_while_a_quarter_is_charged_or_reserved() {
    let pool = InFlight::new(8 * MIB);
    let mut charge = pool.charge(2 * MIB);
    assert!(!pool.is_busy());
    let reservation = enqueue(&pool, 1, 1);
    assert!(pool.is_busy());
    drop(reservation);
    assert!(!pool.is_busy());
    charge.set(3 * MIB);
    assert!(pool.is_busy());
    drop(charge);
    assert!(!pool.is_busy());
}

#[test]
fn own_requests_in_line_are_no_demand_of_others() {
    let pool = InFlight::new(10 * MIB);
    let mut held = enqueue(&pool, 1, 1);
    assert!(is_granted(&mut held));
    held.resize(10 * MIB);
    let _own = enqueue(&pool, 1, 1);
    assert_eq!(held.demand(), Demand::OwnClient);
    let _other = enqueue(&pool, 2, 1);
    assert_eq!(held.demand(), Demand::Others);
}
