//! The queue of reservations that wait for room.
//!
//! A client has at most half of what the other clients leave of the pool granted or in line, or else
//! one request. Its further requests are deferred, and join the line as earlier ones end. Clients
//! that fill their reservations slowly therefore leave room for the next one.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::Waker;

use crate::{Demand, Pool};

/// Requests up to this size go first. They are a client of their own, because a proxy or an API
/// server mixes them with the large requests of others.
const MAX_MODEST_BYTES: usize = 128 * 1024;

/// A client's address, and whether its requests are large.
pub(crate) type Client = (Option<SocketAddr>, bool);

/// The number of a reservation. It grows with each arrival.
pub(crate) type Ticket = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Deferred,
    /// In line, at this position.
    Waiting(u64),
    Granted,
    Rejected,
}

#[derive(Debug)]
pub(crate) struct Entry {
    client: Client,
    bytes: usize,
    may_be_rejected: bool,
    pub state: State,
    pub waker: Option<Waker>,
}

impl Entry {
    /// Returns the bytes that reduce the shares of other clients. The server's own work reduces none.
    const fn shared_bytes(&self) -> usize {
        if self.may_be_rejected { self.bytes } else { 0 }
    }
}

#[derive(Debug, Default)]
struct Account {
    /// The bytes that are granted or in line.
    admitted: usize,
    deferred: BTreeSet<Ticket>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub entries: HashMap<Ticket, Entry>,
    /// The waiting reservations by size class and position.
    line: BTreeMap<(bool, u64), Ticket>,
    accounts: HashMap<Client, Account>,
    /// The bytes that all clients have granted or in line, for modest and for large requests.
    admitted: [usize; 2],
    deferred: usize,
    /// The last ticket or position that was handed out.
    counter: u64,
    /// Whether the newest waiter is next. Clients tend to stall together, so after a holder has been
    /// evicted, the older waiters are likely to stall too.
    prefers_newest: bool,
    woken: Vec<Waker>,
}

impl Queue {
    /// Adds a reservation, and returns its ticket. `share` is the most that a sole client may have admitted.
    pub fn push(
        &mut self,
        address: Option<SocketAddr>,
        bytes: usize,
        may_be_rejected: bool,
        share: usize,
    ) -> Ticket {
        self.counter += 1;
        let ticket = self.counter;
        let client = (address, bytes > MAX_MODEST_BYTES);
        let entry = Entry {
            client,
            bytes,
            may_be_rejected,
            state: State::Deferred,
            waker: None,
        };
        self.entries.insert(ticket, entry);
        let account = self.accounts.entry(client).or_default();
        account.deferred.insert(ticket);
        self.deferred += 1;
        self.move_into_line(client, share, false);
        ticket
    }

    /// Removes a reservation, and returns whether it had been granted.
    pub fn remove(&mut self, ticket: Ticket, has_stalled: bool, share: usize) -> bool {
        self.withdraw(ticket);
        let Some(entry) = self.entries.remove(&ticket) else {
            return false;
        };
        let was_granted = entry.state == State::Granted;
        self.prefers_newest |= was_granted && has_stalled;
        self.move_into_line(entry.client, share, was_granted && has_stalled);
        was_granted
    }

    /// Takes a reservation out of the line and out of its client's account.
    fn withdraw(&mut self, ticket: Ticket) {
        let Some(entry) = self.entries.get(&ticket) else {
            return;
        };
        let account = self.accounts.entry(entry.client).or_default();
        if let State::Waiting(position) = entry.state {
            self.line.remove(&(entry.client.1, position));
        }
        match entry.state {
            State::Deferred => self.deferred -= usize::from(account.deferred.remove(&ticket)),
            State::Waiting(_) | State::Granted => {
                account.admitted -= entry.bytes;
                self.admitted[usize::from(entry.client.1)] -= entry.shared_bytes();
            }
            State::Rejected => {}
        }
    }

    /// Moves the deferred reservations of a client into the line, as far as its share allows.
    fn move_into_line(&mut self, client: Client, share: usize, mut prefers_newest: bool) {
        let account = self.accounts.entry(client).or_default();
        let total = &mut self.admitted[usize::from(client.1)];
        let share = share.saturating_sub(total.saturating_sub(account.admitted) / 2);
        loop {
            let next = if std::mem::take(&mut prefers_newest) {
                account.deferred.last()
            } else {
                account.deferred.first()
            };
            let Some(&ticket) = next else { break };
            let fits = |entry: &&mut Entry| {
                account.admitted == 0 || account.admitted + entry.bytes <= share
            };
            let Some(entry) = self.entries.get_mut(&ticket).filter(fits) else {
                break;
            };
            account.deferred.remove(&ticket);
            account.admitted += entry.bytes;
            *total += entry.shared_bytes();
            self.deferred -= 1;
            self.counter += 1;
            entry.state = State::Waiting(self.counter);
            self.line.insert((client.1, self.counter), ticket);
        }
        if account.admitted == 0 && account.deferred.is_empty() {
            self.accounts.remove(&client);
        }
    }

    /// Returns which callers wait for the room of a reservation.
    pub fn demand(&self, ticket: Ticket) -> Demand {
        let Some(&Entry { client, .. }) = self.entries.get(&ticket) else {
            return Demand::None;
        };
        let is_other = |waiter: &Ticket| self.entries[waiter].client.0 != client.0;
        let has_deferred = |account: &Account| !account.deferred.is_empty();
        if self.line.values().any(is_other) {
            Demand::Others
        } else if !self.line.is_empty() || self.accounts.get(&client).is_some_and(has_deferred) {
            Demand::OwnClient
        } else {
            Demand::None
        }
    }

    /// Rejects the last reservation of the client that has deferred the most, or else the last in
    /// line unless it is the only one. Returns whether there was one.
    pub fn reject_last(&mut self) -> bool {
        let busiest = self.accounts.values().max_by_key(|it| it.deferred.len());
        let deferred = busiest.and_then(|account| account.deferred.last());
        let last = deferred.or_else(|| self.line.values().skip(1).next_back());
        let Some(&ticket) = last.filter(|ticket| self.entries[ticket].may_be_rejected) else {
            return false;
        };
        self.withdraw(ticket);
        self.settle(ticket, State::Rejected);
        true
    }

    fn settle(&mut self, ticket: Ticket, state: State) {
        if let Some(entry) = self.entries.get_mut(&ticket) {
            entry.state = state;
            self.woken.extend(entry.waker.take());
        }
    }

    /// Returns the key in the line and the ticket of the waiter that is next.
    fn next(&self) -> Option<((bool, u64), Ticket)> {
        let first = self.line.first_key_value();
        let is_large = first.is_some_and(|((is_large, _), _)| *is_large);
        let next = if self.prefers_newest && is_large {
            self.line.iter().max_by_key(|(_, ticket)| **ticket)
        } else {
            first
        };
        next.map(|(key, ticket)| (*key, *ticket))
    }
}

impl Pool {
    /// Changes the queue, and then grants reservations until the next one does not fit.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.queue.lock();
        let result = change(&mut queue);
        while let Some((key, ticket)) = queue.next()
            && let bytes = queue.entries[&ticket].bytes
            && self.has_room(bytes)
        {
            self.reserved.fetch_add(bytes, SeqCst);
            debug_assert_eq!(queue.entries[&ticket].state, State::Waiting(key.1));
            queue.line.remove(&key);
            queue.settle(ticket, State::Granted);
            queue.prefers_newest &= !key.0;
        }
        queue.prefers_newest &= !queue.line.is_empty();
        debug_assert!(queue.line.len() + queue.deferred <= queue.entries.len());
        debug_assert!(!queue.entries.is_empty() || self.reserved.load(Relaxed) == 0);
        debug_assert!(!queue.entries.is_empty() || queue.admitted == [0, 0]);
        self.waiting.store(queue.line.len(), Relaxed);
        self.deferred.store(queue.deferred, Relaxed);
        self.track_usage();
        let woken = std::mem::take(&mut queue.woken);
        drop(queue);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}
