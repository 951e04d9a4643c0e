//! A data set, as a snapshot and as the data directory of a stopped member. etcd writes both.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use testkit::{Cluster, Server};
use tokio::runtime::Runtime;

use super::worker::Job;
use crate::mutual_tls::MutualTls;
use crate::pair::{Binaries, Side};
use crate::{Error, database};

/// The smallest number of keys. The tables refer to the keys below it by name.
pub const MIN_KEYS: usize = 1000;

/// The size of a data set.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub keys: usize,
    pub value_bytes: usize,
}

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (keys, bytes) = text.split_once('x').unwrap_or_default();
        match (keys.parse(), bytes.parse()) {
            (Ok(keys @ MIN_KEYS..), Ok(value_bytes @ 1..)) => Ok(Self { keys, value_bytes }),
            _ => Err(format!("expected KEYSxBYTES, with {MIN_KEYS} keys or more")),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}x{}", self.keys, self.value_bytes)
    }
}

/// What all sites of one size share.
pub struct Fixture {
    pub size: Size,
    pub tls: MutualTls,
    pub runtime: Runtime,
    /// The revision of the snapshot.
    pub revision: i64,
    member: Server,
}

impl Fixture {
    /// Writes the keys, overwrites a tenth of them, and runs the `setup` script.
    pub fn create(binaries: &Binaries, size: Size, setup: &str) -> Result<Self, Error> {
        let mut cluster = Cluster::start(&[&binaries.go], &binaries.flags(Side::Go));
        let mut fixture = Self {
            size,
            tls: MutualTls::issue()?,
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            revision: 0,
            member: cluster.servers.remove(0),
        };
        let endpoint = fixture.member.endpoint();
        for count in [size.keys, size.keys / 10] {
            let fill = database::fill(&endpoint, "key/", count, size.value_bytes);
            fixture.runtime.block_on(fill)?;
        }
        let mut job = fixture.job(binaries, Side::Go);
        job.server.address = Some(endpoint.clone());
        setup.clone_into(&mut job.before);
        job.submit()?.cost()?;
        fixture.revision = fixture.runtime.block_on(database::revision(&endpoint))?;
        fixture.member.stop();
        Ok(fixture)
    }

    pub fn snapshot(&self) -> PathBuf {
        self.member.home().join("snapshot.db")
    }

    /// Returns a job without scripts or servers, which has the variables of the data set.
    pub fn job(&self, binaries: &Binaries, side: Side) -> Job {
        let text = |path: &Path| path.display().to_string();
        let data = self.member.data_dir();
        let variables = [
            ("SNAPSHOT", text(&self.snapshot())),
            ("DATA", text(data)),
            ("DB", text(&data.join("member/snap/db"))),
            ("LOADED", self.revision.to_string()),
            ("VALUE", "v".repeat(self.size.value_bytes)),
            ("REPOSITORY", text(&testkit::cache::workspace())),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value));
        Job::new(binaries.of(side).with_file_name(""), variables.into())
    }
}
