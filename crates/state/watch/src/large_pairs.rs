//! Large previous pairs, which all responses of a server share while they are being sent.
//!
//! A response keeps such a pair whole until its last chunk has left. If each one read its own copy
//! from the store, the memory would grow with the number of watchers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use api::RawKv;
use bytes::Bytes;
use in_flight::{Charge, InFlight};
use mvcc::{Hold, Location};
use primitives::Mutex;

use crate::history::{History, HistoryError};

/// The pairs of one server that are in use.
#[derive(Default)]
struct Table(Mutex<HashMap<Location, Weak<Counted>>>);

/// A pair that counts toward the pool for responses, once.
struct Counted {
    pair: RawKv,
    _charge: Charge,
}

/// One response's reference to a pair.
struct Reference(Arc<Counted>);

impl AsRef<[u8]> for Reference {
    fn as_ref(&self) -> &[u8] {
        self.0.pair.encoded()
    }
}

impl Table {
    fn find(&self, location: Location) -> Option<Arc<Counted>> {
        self.0.lock().get(&location)?.upgrade()
    }

    fn insert(&self, location: Location, pair: RawKv) -> Arc<Counted> {
        let counted = Arc::new(Counted {
            _charge: InFlight::responses().charge(pair.encoded().len()),
            pair,
        });
        let mut pairs = self.0.lock();
        pairs.retain(|_, pair| pair.strong_count() > 0);
        pairs.insert(location, Arc::downgrade(&counted));
        counted
    }
}

/// Like [`History::read`] for one pair, but returns the copy of another response if there is one.
pub(crate) fn read(
    history: &dyn History,
    location: Location,
    hold: Option<&Hold>,
) -> Result<Option<RawKv>, HistoryError> {
    let table = threads::local::<Table>();
    let mut counted = table.find(location);
    if counted.is_none() {
        let pair = history.read(&[location], hold)?.pop().flatten();
        counted = pair.map(|pair| table.insert(location, pair));
    }
    Ok(counted.map(|it| RawKv::from_encoded(Bytes::from_owner(Reference(it)))))
}
