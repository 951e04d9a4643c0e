//! Load of ConfigMap writes through the API server, with a record of the acknowledged ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::{Value, json};

use crate::control_plane::{ApiServer, Connection, eventually};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WRITERS: usize = 2;
/// Pause of a writer between two objects, which leaves the CPU to other tests.
const PAUSE: Duration = Duration::from_millis(100);

/// What the acknowledged writes imply for one object.
#[derive(Debug)]
enum Expected {
    Version(u64),
    /// A later update has an unknown outcome.
    AtLeast(u64),
    Deleted,
}

/// The expected state of the objects, by name.
#[derive(Default)]
pub struct Acknowledged(BTreeMap<String, Expected>);

impl Acknowledged {
    pub fn assert_present(&self, api: &ApiServer) {
        let list = api.get(CONFIG_MAPS);
        let items = list["items"].as_array().unwrap().iter();
        let versions: BTreeMap<&str, u64> = items
            .map(|item| (item["metadata"]["name"].as_str().unwrap(), version(item)))
            .collect();
        for (name, expected) in &self.0 {
            let found = versions.get(name.as_str()).copied();
            let is_correct = match *expected {
                Expected::Version(version) => found == Some(version),
                Expected::AtLeast(version) => found >= Some(version),
                Expected::Deleted => found.is_none(),
            };
            assert!(is_correct, "{name}: expected {expected:?}, found {found:?}");
        }
    }
}

/// Returns the `resourceVersion` of an object, which is its revision in etcd.
pub fn version(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.unwrap().parse().unwrap()
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// The number of objects for which every write was acknowledged.
    completed: AtomicUsize,
}

pub struct Load {
    shared: Arc<Shared>,
    writers: Vec<JoinHandle<Acknowledged>>,
}

impl Load {
    pub fn start(api: &ApiServer) -> Self {
        let shared = Arc::<Shared>::default();
        let spawn = |id| {
            let connection = api.connect();
            let shared = shared.clone();
            std::thread::spawn(move || run_writer(id, connection, &shared))
        };
        let writers = (0..WRITERS).map(spawn).collect();
        Self { shared, writers }
    }

    /// Waits until the writers have completed ten more objects.
    pub fn wait_for_progress(&self) {
        let completed = || self.shared.completed.load(Ordering::Relaxed);
        let goal = completed() + 10;
        eventually("acknowledged writes", || {
            let failed = self.writers.iter().any(JoinHandle::is_finished);
            assert!(!failed, "a writer has failed");
            match goal.saturating_sub(completed()) {
                0 => Ok(()),
                missing => Err(format!("{missing} objects are missing")),
            }
        });
    }

    pub fn stop(mut self) -> Acknowledged {
        self.shared.stop.store(true, Ordering::Relaxed);
        let records = self.writers.drain(..).map(|writer| writer.join().unwrap());
        Acknowledged(records.flat_map(|record| record.0).collect())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

fn run_writer(id: usize, mut connection: Connection, shared: &Shared) -> Acknowledged {
    let mut record = Acknowledged::default();
    for number in (0..).take_while(|_| !shared.stop.load(Ordering::Relaxed)) {
        let name = format!("load-{id}-{number}");
        if write_object(&mut connection, &name, number % 2 == 1, &mut record).is_some() {
            shared.completed.fetch_add(1, Ordering::Relaxed);
        }
        std::thread::sleep(PAUSE);
    }
    record
}

/// Creates, updates and optionally deletes an object. Returns `None` at the first write whose
/// outcome is unknown.
fn write_object(
    connection: &mut Connection,
    name: &str,
    delete: bool,
    record: &mut Acknowledged,
) -> Option<()> {
    let mut send = |method: &str, path: &str, body: Value| {
        let response = connection.send(method, path, &body);
        assert_ne!(response.status, 404, "{name} was lost before {method}");
        let is_acknowledged = matches!(response.status, 200 | 201);
        is_acknowledged.then(|| serde_json::from_slice::<Value>(&response.body).unwrap())
    };
    let path = format!("{CONFIG_MAPS}/{name}");
    let created = version(&send(
        "POST",
        CONFIG_MAPS,
        json!({"metadata": {"name": name}}),
    )?);
    record.0.insert(name.to_owned(), Expected::AtLeast(created));
    let updated = version(&send("PATCH", &path, json!({"data": {"name": name}}))?);
    assert!(updated > created, "{name}: {updated} follows {created}");
    record.0.insert(name.to_owned(), Expected::Version(updated));
    if delete {
        record.0.remove(name);
        send("DELETE", &path, Value::Null)?;
        record.0.insert(name.to_owned(), Expected::Deleted);
    }
    Some(())
}
