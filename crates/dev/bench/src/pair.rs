//! The two servers that are compared.

use std::path::{Path, PathBuf};

use serde::Serialize;
use testkit::{Builder, Server, Version, interop};

use crate::Error;
use crate::args::Args;

/// One side of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Side {
    /// The server under test.
    Ours,
    /// Upstream etcd.
    Go,
}

impl Side {
    /// Returns the name used in reports.
    pub fn label(self) -> &'static str {
        match self {
            Side::Ours => "ours",
            Side::Go => "go",
        }
    }
}

/// Returns both sides in the order for a repetition. The first side alternates.
pub fn order(repetition: usize) -> [Side; 2] {
    if repetition.is_multiple_of(2) {
        [Side::Go, Side::Ours]
    } else {
        [Side::Ours, Side::Go]
    }
}

/// The binaries under test and their extra flags.
#[derive(Clone, Debug)]
pub struct Binaries {
    /// The Stele server.
    pub ours: PathBuf,
    /// The server to compare with.
    pub go: PathBuf,
    ours_flags: Vec<String>,
    go_flags: Vec<String>,
}

/// Flags for both servers: a quota that is large enough for all sections, and the same log level.
pub const FLAGS: [&str; 2] = ["--quota-backend-bytes=8589934592", "--log-level=info"];

impl Binaries {
    /// Locates the binaries, building etcd if necessary.
    pub fn find(args: &Args) -> Result<Self, Error> {
        let go = match &args.go {
            Some(path) => path.clone(),
            None => interop::etcd(Version::V37)?,
        };
        let words = |flags: &str| flags.split_whitespace().map(str::to_owned).collect();
        Ok(Self {
            ours: absolute(&args.ours)?,
            go: absolute(&go)?,
            ours_flags: words(&args.ours_flags),
            go_flags: words(&args.go_flags),
        })
    }

    /// Returns the server binary of a side.
    pub fn of(&self, side: Side) -> &Path {
        match side {
            Side::Ours => &self.ours,
            Side::Go => &self.go,
        }
    }

    /// Returns the flags for a side's server.
    pub fn flags(&self, side: Side) -> Vec<&str> {
        let own = match side {
            Side::Ours => &self.ours_flags,
            Side::Go => &self.go_flags,
        };
        FLAGS
            .into_iter()
            .chain(own.iter().map(String::as_str))
            .collect()
    }

    /// Returns a builder for a side's server, with an empty data directory.
    pub fn builder(&self, side: Side) -> Builder {
        Server::builder(self.of(side)).args(&self.flags(side))
    }

    /// Starts a side's server with an empty data directory.
    pub fn start(&self, side: Side) -> Result<Server, Error> {
        Ok(self.builder(side).start()?)
    }

    /// Starts both servers.
    pub fn start_both(&self) -> Result<Pair, Error> {
        Ok(Pair {
            ours: self.start(Side::Ours)?,
            go: self.start(Side::Go)?,
        })
    }
}

fn absolute(path: &std::path::Path) -> Result<PathBuf, Error> {
    std::fs::canonicalize(path).map_err(|error| {
        Error::Io(std::io::Error::new(
            error.kind(),
            format!("{}: {error}", path.display()),
        ))
    })
}

/// Both running servers, which are killed on drop.
#[derive(Debug)]
pub struct Pair {
    /// The server under test.
    pub ours: Server,
    /// Upstream etcd.
    pub go: Server,
}

impl Pair {
    /// Returns the server of a side.
    pub fn get(&self, side: Side) -> &Server {
        match side {
            Side::Ours => &self.ours,
            Side::Go => &self.go,
        }
    }

    /// Returns the server of a side, for stopping or restarting it.
    pub fn get_mut(&mut self, side: Side) -> &mut Server {
        match side {
            Side::Ours => &mut self.ours,
            Side::Go => &mut self.go,
        }
    }
}
