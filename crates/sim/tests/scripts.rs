//! Scripts of runs that failed once, made short.

use sim::Script;
use sim::shrink::play_caught;

fn goes_well(script: &str) {
    let script: Script = script.parse().unwrap();
    let broken = play_caught(&script).broken;
    assert!(broken.is_empty(), "{broken:#?}");
}

/// A leader comes back after its machine stood still. To its clock it was asked a moment ago whether it leads; if it renewed
/// leases because of that, the present leader would end them before their time.
#[test]
fn a_leader_that_stood_still_renews_no_leases() {
    goes_well(
        "seed 1 founders 3 broken nothing
        616 lease 2 1 1300
        695 lease 0 1 1300
        696 lease 1 1 1300
        697 lease 2 1 1300
        699 lease 1 1 1300
        1200 suspend 0 650 0
        3500 peek 0 0 0",
    );
}

/// A put needs the previous value, which is corrupt on one member. The others apply the put; if this one failed it and
/// continued, all its later revisions would be wrong.
#[test]
fn a_member_does_not_refuse_alone_what_all_have_agreed_on() {
    goes_well(
        "seed 107 founders 3 broken nothing
        369 stop 2 306 0
        1064 put 2 0 0
        1206 power 1 9 0
        1323 put 1 4 0
        1830 put 0 0 5
        1950 damage 1 2 53",
    );
}

/// A watcher that has fallen behind gets what is read from the database, where the key of a change is another one now.
#[test]
fn a_watcher_is_not_told_of_a_key_that_memory_made_up() {
    goes_well(
        "seed 94 founders 1 broken nothing
        2362 put 1 3 2
        2367 fail-write 0 6 0
        2397 put 1 4 1
        2419 lease 0 2 148
        2448 put 1 2 4
        2486 put 0 4 0
        2491 swap 0 1 5
        2553 swap 1 4 1
        2730 put 0 1 0
        2743 fail-write 0 12 0
        2776 swap 1 3 1
        2786 put 0 0 4
        2795 put 1 1 5
        2809 put 1 3 0
        2830 put 1 5 4
        2863 swap 0 2 4
        2881 swap 1 5 3
        2892 swap 0 0 3
        3014 damage 0 0 1",
    );
}

/// A lone member does refuse it. After a crash the same entry comes again, and memory is sound by then.
#[test]
fn what_a_lone_member_has_refused_stays_refused() {
    goes_well(
        "seed 1 founders 1 broken nothing
        500 put 0 0 0
        600 put 0 1 0
        700 stop 0 0 0
        1300 damage 0 1 1
        1310 put 0 0 0
        1320 put 0 1 0
        1330 read 0 0 0
        1331 kill 0 0 0",
    );
}

/// Two members that were removed one after the other: neither hears of the other one's removal.
#[test]
fn removed_members_do_not_wait_for_each_other() {
    goes_well(
        "seed 1896 founders 5 broken nothing
        638 fail-write 3 10 0
        652 put 4 4 0
        681 put 3 4 0
        849 compact 0 3 4
        856 remove 3 0 0
        912 remove 1 3 0",
    );
}

/// A write to the log fails half-way, and the process is killed before it can cut that off.
#[test]
fn half_a_write_does_not_keep_a_member_from_starting() {
    goes_well(
        "seed 701591 founders 1 broken nothing
        3072 fail-write 0 0 0
        3144 kill 0 1 0
        3152 delete 0 0 5",
    );
}
