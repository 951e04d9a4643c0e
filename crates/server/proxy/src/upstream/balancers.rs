//! The clients that balance unary calls over the members.
//!
//! A connection runs on the thread that has created its client. Each thread therefore has its own,
//! because passing a call to another thread and back costs more than forwarding it.

use std::collections::HashMap;
use std::thread::{self, ThreadId};

use client::Client;
use primitives::Mutex;

/// One client for each thread, all with the same endpoints.
pub(super) struct Balancers {
    /// The client of the thread that has created this. It has the current endpoints.
    original: Client,
    /// The first configured endpoint, whose scheme decides about TLS for all later ones.
    first_endpoint: String,
    by_thread: Mutex<HashMap<ThreadId, Client>>,
}

impl Balancers {
    pub fn new(original: Client) -> Self {
        Self {
            first_endpoint: original.endpoints().swap_remove(0),
            by_thread: Mutex::new([(thread::current().id(), original.clone())].into()),
            original,
        }
    }

    /// Returns the calling thread's client. The thread's runtime must outlive all calls.
    pub fn local(&self) -> Result<Client, client::Error> {
        let thread = thread::current().id();
        let mut by_thread = self.by_thread.lock();
        if let Some(client) = by_thread.get(&thread) {
            return Ok(client.clone());
        }
        let client = self.original.at(&self.first_endpoint)?;
        client.set_endpoints(self.endpoints());
        by_thread.insert(thread, client.clone());
        Ok(client)
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.original.endpoints()
    }

    /// See [`Client::set_endpoints`].
    pub fn set_endpoints(&self, endpoints: &[String]) {
        for client in self.by_thread.lock().values() {
            client.set_endpoints(endpoints.to_vec());
        }
    }
}
