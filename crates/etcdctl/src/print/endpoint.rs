//! Output of the `endpoint` commands.

use api::etcdserverpb::{HashKvResponse, StatusResponse};
use cli::Table;
use go_compat::Hex;
use go_compat::human_bytes;

use super::{Buffer, Fields, Json, JsonFields, Lines, Object, Printable};

/// The result of a health check of one endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointHealth {
    /// The endpoint as the user gave it.
    pub endpoint: String,
    /// Whether the read succeeded and no alarm is active.
    pub health: bool,
    /// Duration of the read; empty if no read was attempted.
    pub took: String,
    /// Why the endpoint is unhealthy; empty if it is healthy.
    pub error: String,
}

impl EndpointHealth {
    /// Returns the line in the `simple` format. For an unhealthy endpoint, it goes to standard
    /// error.
    pub fn line(&self) -> String {
        let Self {
            endpoint,
            took,
            error,
            ..
        } = self;
        if error.is_empty() {
            format!("{endpoint} is healthy: successfully committed proposal: took = {took}")
        } else {
            format!("{endpoint} is unhealthy: failed to commit proposal: {error}")
        }
    }
}

impl Printable for Vec<EndpointHealth> {
    fn simple(&self, lines: &mut Lines<'_>) {
        for health in self {
            lines.line(health.line());
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        for health in self {
            fields.quoted("Endpoint", &health.endpoint);
            fields.value("Health", health.health);
            fields.value("Took", &health.took);
            fields.value("Error", &health.error);
            fields.blank_line();
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.write(out);
        true
    }

    fn table(&self) -> Option<Table> {
        let rows = self.iter().map(|health| {
            let EndpointHealth {
                endpoint,
                health,
                took,
                error,
            } = health.clone();
            [endpoint, health.to_string(), took, error]
        });
        Some(Table::new(["endpoint", "health", "took", "error"], rows))
    }
}

impl JsonFields for EndpointHealth {
    fn members(&self, object: &mut Object<'_>) {
        object.always("endpoint", &self.endpoint);
        object.always("health", &self.health);
        object.always("took", &self.took);
        object.field("error", &self.error);
    }
}

/// The status of the member at an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointStatus {
    /// The endpoint as the user gave it.
    pub endpoint: String,
    /// The member's response.
    pub status: StatusResponse,
}

impl EndpointStatus {
    fn row(&self) -> [String; 16] {
        let status = &self.status;
        let member = status.header.map_or(0, |header| header.member_id);
        let downgrade = status.downgrade_info.clone().unwrap_or_default();
        let unused = match status.db_size {
            0 => 0,
            size => 100_i64.saturating_sub(status.db_size_in_use.saturating_mul(100) / size),
        };
        [
            self.endpoint.clone(),
            Hex(member).to_string(),
            status.version.clone(),
            status.storage_version.clone(),
            human_bytes(status.db_size as u64),
            human_bytes(status.db_size_in_use as u64),
            format!("{unused}%"),
            human_bytes(status.db_size_quota as u64),
            (status.leader == member).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join(", "),
            downgrade.target_version,
            downgrade.enabled.to_string(),
        ]
    }
}

impl Printable for Vec<EndpointStatus> {
    fn simple(&self, lines: &mut Lines<'_>) {
        for status in self {
            lines.line(status.row().join(", "));
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        for EndpointStatus { endpoint, status } in self {
            let downgrade = status.downgrade_info.clone().unwrap_or_default();
            fields.header(status.header.as_ref());
            fields.quoted("Version", &status.version);
            fields.quoted("StorageVersion", &status.storage_version);
            fields.value("DBSize", status.db_size);
            fields.value("DBSizeInUse", status.db_size_in_use);
            fields.value("DBSizeQuota", status.db_size_quota);
            fields.value("Leader", status.leader);
            fields.value("IsLearner", status.is_learner);
            fields.value("RaftIndex", status.raft_index);
            fields.value("RaftAppliedIndex", status.raft_applied_index);
            fields.value("Errors", format_args!("[{}]", status.errors.join(" ")));
            fields.quoted("Endpoint", endpoint);
            fields.quoted("DowngradeTargetVersion", downgrade.target_version);
            fields.value("DowngradeEnabled", downgrade.enabled);
            fields.blank_line();
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        super::json::NullIfEmpty(self).write(out);
        true
    }

    fn table(&self) -> Option<Table> {
        let head = [
            "endpoint",
            "ID",
            "version",
            "storage version",
            "db size",
            "in use",
            "percentage not in use",
            "quota",
            "is leader",
            "is learner",
            "raft term",
            "raft index",
            "raft applied index",
            "errors",
            "downgrade target version",
            "downgrade enabled",
        ];
        Some(Table::new(head, self.iter().map(EndpointStatus::row)))
    }
}

impl JsonFields for EndpointStatus {
    fn members(&self, object: &mut Object<'_>) {
        object.always("Endpoint", &self.endpoint);
        object.always("Status", &self.status);
    }
}

/// The history hash of the member at an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointHash {
    /// The endpoint as the user gave it.
    pub endpoint: String,
    /// The member's response.
    pub hash: HashKvResponse,
}

impl EndpointHash {
    fn row(&self) -> [String; 3] {
        [
            self.endpoint.clone(),
            self.hash.hash.to_string(),
            self.hash.hash_revision.to_string(),
        ]
    }
}

impl Printable for Vec<EndpointHash> {
    fn simple(&self, lines: &mut Lines<'_>) {
        for hash in self {
            lines.line(hash.row().join(", "));
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        for EndpointHash { endpoint, hash } in self {
            fields.header(hash.header.as_ref());
            fields.quoted("Endpoint", endpoint);
            fields.value("Hash", hash.hash);
            fields.value("HashRevision", hash.hash_revision);
            fields.blank_line();
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        super::json::NullIfEmpty(self).write(out);
        true
    }

    fn table(&self) -> Option<Table> {
        let head = ["endpoint", "hash", "hash_revision"];
        Some(Table::new(head, self.iter().map(EndpointHash::row)))
    }
}

impl JsonFields for EndpointHash {
    fn members(&self, object: &mut Object<'_>) {
        object.always("Endpoint", &self.endpoint);
        object.always("HashKV", &self.hash);
    }
}
