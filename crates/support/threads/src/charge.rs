//! Byte accounting per group, for memory limits that span connections.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::local;

/// The sum of a group's charges of kind `K`.
struct Total<K>(AtomicUsize, PhantomData<fn() -> K>);

impl<K> Default for Total<K> {
    fn default() -> Self {
        Self(AtomicUsize::new(0), PhantomData)
    }
}

/// Bytes that count toward the group's total of kind `K` until they are dropped. `K` is any type
/// that names the total. A charge that stays at zero touches no shared state.
pub struct Charge<K> {
    bytes: usize,
    /// Kept because a thread of another group may drop the charge.
    total: Option<Arc<Total<K>>>,
}

impl<K: 'static> Charge<K> {
    /// Returns the sum of all charges of this kind in the calling thread's group.
    pub fn total() -> usize {
        local::with(|total: &Total<K>| total.0.load(Ordering::Relaxed))
    }

    /// Returns the size of this charge.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size of this charge.
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let total = self.total.get_or_insert_with(local);
            // The addition wraps, so it also subtracts.
            let change = bytes.wrapping_sub(self.bytes);
            total.0.fetch_add(change, Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl<K> Default for Charge<K> {
    fn default() -> Self {
        Self {
            bytes: 0,
            total: None,
        }
    }
}

impl<K> fmt::Debug for Charge<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Charge").field(&self.bytes).finish()
    }
}

impl<K> Drop for Charge<K> {
    fn drop(&mut self) {
        if let Some(total) = &self.total {
            total.0.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing::Span;

    use super::*;
    use crate::{Group, spawn};

    #[test]
    fn each_group_has_its_own_total() {
        struct Kind;
        let (first, second) = (
            Group::new(Span::none(), drop),
            Group::new(Span::none(), drop),
        );
        let total_of = |group: &Group| {
            let _entered = group.enter();
            let reader = spawn("reader", Charge::<Kind>::total);
            reader.unwrap().join().unwrap()
        };
        let mut charge = Charge::<Kind>::default();
        let entered = first.enter();
        charge.set(10);
        charge.set(7);
        drop(entered);
        assert_eq!((total_of(&first), total_of(&second)), (7, 0));
        assert_eq!(Charge::<Kind>::total(), 0);
        drop(charge);
        assert_eq!(total_of(&first), 0);
    }
}
