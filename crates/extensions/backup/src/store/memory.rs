//! An in-memory store with fault injection, for tests and the simulator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use primitives::{Mutex, MutexGuard};

use super::{Child, Object, Store, check_size};
use crate::Error;

/// How one client of a [`Memory`] store misbehaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    /// All calls succeed.
    #[default]
    None,
    /// All calls fail and have no effect.
    Unreachable,
    /// All calls end without an effect and without a failure to report, like a hang in simulated
    /// time.
    Silent,
    /// Puts of manifests fail, but take effect at [`Memory::deliver_late_puts`].
    LatePuts,
    /// Deletions fail, as in a locked bucket.
    Locked,
}

#[derive(Debug, Default)]
struct Contents {
    objects: BTreeMap<String, Bytes>,
    late: Vec<(String, Bytes)>,
}

/// One client of a set of objects in memory.
#[derive(Debug, Default)]
pub struct Memory {
    contents: Arc<Mutex<Contents>>,
    fault: Mutex<Fault>,
    /// The number of calls that have reached the objects.
    calls: AtomicU64,
}

impl Memory {
    /// Returns another client of the same objects, without a fault.
    pub fn client(&self) -> Self {
        Self {
            contents: Arc::clone(&self.contents),
            ..Self::default()
        }
    }

    /// Sets how this client's calls behave from now on.
    pub fn set_fault(&self, fault: Fault) {
        *self.fault.lock() = fault;
    }

    /// Completes the puts of all clients that [`Fault::LatePuts`] has delayed, and returns their
    /// number.
    pub fn deliver_late_puts(&self) -> usize {
        let mut contents = self.contents.lock();
        let late = std::mem::take(&mut contents.late);
        let count = late.len();
        contents.objects.extend(late);
        count
    }

    /// Returns all objects.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.contents.lock().objects.clone()
    }

    fn connect(&self) -> Result<(MutexGuard<'_, Contents>, Fault), Error> {
        match *self.fault.lock() {
            Fault::Unreachable => Err(Error::Store("connection refused".to_owned())),
            Fault::Silent => Err(Error::Cancelled),
            fault => {
                self.calls.fetch_add(1, Ordering::Relaxed);
                Ok((self.contents.lock(), fault))
            }
        }
    }
}

impl Store for Memory {
    fn put(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let (mut contents, fault) = self.connect()?;
        if fault == Fault::LatePuts && name.contains("/manifests/") {
            contents.late.push((name.to_owned(), content));
            return Err(Error::Store("request timed out".to_owned()));
        }
        contents.objects.insert(name.to_owned(), content);
        Ok(())
    }

    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error> {
        let content = self.connect()?.0.objects.get(name).cloned();
        let content = content.ok_or_else(|| Error::Missing(name.to_owned()))?;
        check_size(name, content.len() as u64, max_bytes)?;
        Ok(content)
    }

    fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, Error> {
        let (contents, _) = self.connect()?;
        let prefix = format!("{dir}/");
        // In reverse, because no order is promised.
        let objects = contents.objects.iter().rev();
        let objects =
            objects.filter(|(name, _)| name.starts_with(&prefix) && name.as_str() > after);
        let object = |(name, content): (&String, &Bytes)| Object {
            name: name.clone(),
            bytes: content.len() as u64,
        };
        Ok(objects.map(object).collect())
    }

    fn children(&self, dir: &str) -> Result<Vec<Child>, Error> {
        let (contents, _) = self.connect()?;
        let prefix = if dir.is_empty() {
            String::new()
        } else {
            format!("{dir}/")
        };
        let children = contents.objects.keys().filter_map(|name| {
            let rest = name.strip_prefix(&prefix)?;
            let first = rest.split('/').next()?;
            Some(Child {
                name: format!("{prefix}{first}"),
                is_dir: first != rest,
            })
        });
        Ok(children.collect::<BTreeSet<_>>().into_iter().collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        let (mut contents, fault) = self.connect()?;
        if fault == Fault::Locked {
            return Err(Error::Store("access denied".to_owned()));
        }
        for name in names {
            contents.objects.remove(name);
        }
        Ok(())
    }

    fn activity(&self) -> u64 {
        self.calls.load(Ordering::Relaxed)
    }
}
