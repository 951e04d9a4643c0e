//! Group-local values: one instance of a type per group, in place of a static.

use std::any::{Any, TypeId};
use std::cell::RefCell;
use std::sync::Arc;

use primitives::Mutex;

use crate::Group;

type Entry = (TypeId, Arc<dyn Any + Send + Sync>);

/// The values of one group. There are only a few types, so a list is the fastest map.
#[derive(Default)]
pub(crate) struct Locals(Mutex<Vec<Entry>>);

/// The values of threads that are in no group.
static UNGROUPED: Locals = Locals(Mutex::new(Vec::new()));

thread_local! {
    /// The values that this thread has used, so that the request path takes no lock.
    static CACHE: RefCell<Vec<Entry>> = const { RefCell::new(Vec::new()) };
}

impl Locals {
    fn get<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut entries = self.0.lock();
        find(&entries).unwrap_or_else(|| {
            let value = Arc::<T>::default();
            entries.push((TypeId::of::<T>(), value.clone()));
            value
        })
    }
}

fn find<T: Send + Sync + 'static>(entries: &[Entry]) -> Option<Arc<T>> {
    let (_, value) = entries.iter().find(|(id, _)| *id == TypeId::of::<T>())?;
    Arc::clone(value).downcast().ok()
}

/// Returns the instance of `T` that belongs to the calling thread's group, created on first use.
pub fn local<T: Default + Send + Sync + 'static>() -> Arc<T> {
    if let Ok(Some(value)) = CACHE.try_with(|cache| find(&cache.borrow())) {
        return value;
    }
    let value = Group::current().map_or_else(|| UNGROUPED.get(), |group| group.locals().get::<T>());
    // A thread that is destroying its thread-locals needs no cache.
    let _ = CACHE.try_with(|cache| cache.borrow_mut().push((TypeId::of::<T>(), value.clone())));
    value
}

/// Forgets the cached values, because the thread has changed its group.
pub(crate) fn clear_cache() {
    // The thread-local may have been destroyed already.
    let _ = CACHE.try_with(RefCell::take);
}
