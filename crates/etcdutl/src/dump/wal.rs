//! `dump wal`: prints the records of a WAL.

use std::io::Write;

use api::etcdserverpb::{InternalRaftRequest, Metadata};
use api::raftpb::{ConfChange, ConfChangeType, Entry, EntryType, HardState};
use data_dir::DataDir;
use disk::Fs;
use go_compat::{Hex, quote, quote_bytes};
use prost::Message as _;
use wal::{LogRecord, Scan, WalSnapshot};

use super::decoder::Decoder;
use crate::Error;

/// Which entries to show.
#[derive(Clone, Debug)]
pub struct Selection {
    /// First index to show; 0 starts after the snapshot.
    pub start: u64,
    /// Exclusive end index; 0 for no limit.
    pub end: u64,
    /// Entry types to show: `Normal`, `ConfigChange`, or request names (`put`, `txn`, …). Empty for
    /// all.
    pub kinds: Vec<String>,
    /// Name of the `.snap` file to start after, instead of the latest snapshot.
    pub snapshot: Option<String>,
}

/// Finds the snapshot record for a `.snap` file name, with or without the extension.
fn find_snapshot(all: Vec<WalSnapshot>, name: &str) -> Result<WalSnapshot, Error> {
    let stem = name.strip_suffix(".snap").unwrap_or(name);
    let numbers = stem.split_once('-').and_then(|(term, index)| {
        let number = |text| u64::from_str_radix(text, 16).ok();
        Some((number(term)?, number(index)?))
    });
    let found = all
        .into_iter()
        .find(|snapshot| Some((snapshot.term, snapshot.index)) == numbers);
    found.ok_or_else(|| Error::Other(format!("the log has no snapshot {}", quote(name))))
}

/// Prints the snapshot, the metadata and the entries of a WAL.
pub fn show(
    fs: &dyn Fs,
    dirs: &DataDir,
    selection: &Selection,
    decoder: Option<&mut Decoder>,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut snapshots = wal::valid_snapshots(fs, &dirs.wal)?;
    let newest = match &selection.snapshot {
        Some(name) => find_snapshot(snapshots, name)?,
        None => snapshots.pop().unwrap_or_default(),
    };
    writeln!(out, "Snapshot:")?;
    if newest.index == 0 {
        writeln!(out, "empty")?;
    } else {
        writeln!(out, "{}", snapshot_text(&newest))?;
    }
    let start = if selection.start == 0 {
        writeln!(out, "Start dumping log entries from snapshot.")?;
        newest.index + 1
    } else {
        writeln!(
            out,
            "Start dumping log entries from index {}.",
            selection.start
        )?;
        selection.start
    };
    let Summary {
        metadata,
        state,
        last,
        count,
    } = Summary::read(fs, dirs, start)?;
    writeln!(
        out,
        "WAL metadata:\nnodeID={} clusterID={} term={} commitIndex={} vote={}",
        Hex(metadata.node_id),
        Hex(metadata.cluster_id),
        state.term,
        state.commit,
        Hex(state.vote)
    )?;
    writeln!(out, "WAL entries: {count}")?;
    if count > 0 {
        writeln!(out, "lastIndex={last}")?;
    }
    let decoder_columns = match &decoder {
        Some(_) => "\tdecoder_status\tdecoded_data",
        None => "",
    };
    writeln!(
        out,
        "{:4}\t{:>10}\ttype\tdata{decoder_columns}",
        "term", "index"
    )?;
    let shown = show_entries(fs, dirs, selection, start, decoder, out)?;
    let kinds = if selection.kinds.is_empty() {
        "Normal,ConfigChange".to_owned()
    } else {
        selection.kinds.join(",")
    };
    writeln!(out, "\nEntry types ({kinds}) count is : {shown}")?;
    Ok(())
}

/// Prints the selected entries starting at `start`. Returns their number.
fn show_entries(
    fs: &dyn Fs,
    dirs: &DataDir,
    selection: &Selection,
    start: u64,
    mut decoder: Option<&mut Decoder>,
    out: &mut dyn Write,
) -> Result<u64, Error> {
    let mut shown = 0;
    let mut scan = Scan::from_index(fs, &dirs.wal, start.saturating_sub(1))?;
    while let Some(record) = next(&mut scan)? {
        let LogRecord::Entry(entry) = record else {
            continue;
        };
        if entry.index < start || (selection.end > 0 && entry.index >= selection.end) {
            continue;
        }
        let (kind, text) = describe(&entry);
        let matches_type = |selected: &String| {
            let class = if kind == "norm" {
                "Normal"
            } else {
                "ConfigChange"
            };
            selected.eq_ignore_ascii_case(class) || is_request(&text, selected)
        };
        if selection.kinds.is_empty() || selection.kinds.iter().any(matches_type) {
            write!(out, "{:4}\t{:10}\t{kind}\t{text}", entry.term, entry.index)?;
            if let Some(decoder) = &mut decoder {
                let (status, data) = decoder.decode(&entry.data)?;
                write!(out, "\t{status}\t{data}")?;
            }
            writeln!(out)?;
            shown += 1;
        }
    }
    Ok(shown)
}

/// Prints every record in write order, including entries that later ones overwrite.
pub fn show_raw(fs: &dyn Fs, dirs: &DataDir, out: &mut dyn Write) -> Result<(), Error> {
    let mut scan = Scan::all(fs, &dirs.wal)?;
    while let Some(record) = next(&mut scan)? {
        match record {
            LogRecord::Checksum(crc) => writeln!(out, "CRC: {crc}")?,
            LogRecord::Metadata(bytes) => {
                let metadata = Metadata::decode(&bytes[..]).unwrap_or_default();
                writeln!(
                    out,
                    "Metadata: nodeID:{} clusterID:{}",
                    metadata.node_id, metadata.cluster_id
                )?;
            }
            LogRecord::Snapshot(snapshot) => {
                writeln!(out, "Snapshot: {}", snapshot_text(&snapshot))?;
            }
            LogRecord::Entry(entry) => {
                let kind = if entry.r#type == EntryType::Normal as i32 {
                    "EntryNormal"
                } else {
                    "EntryConfChange"
                };
                writeln!(
                    out,
                    "Entry: Term:{} Index:{} Type:{kind} Data:{}",
                    entry.term,
                    entry.index,
                    quote_bytes(&entry.data)
                )?;
            }
            LogRecord::State(state) => writeln!(
                out,
                "HardState: term:{} vote:{} commit:{}",
                state.term, state.vote, state.commit
            )?,
        }
    }
    writeln!(out, "EOF: All entries were processed.")?;
    Ok(())
}

/// Returns the next record. A torn tail is treated as the end of the WAL.
fn next(scan: &mut Scan) -> Result<Option<LogRecord>, Error> {
    match scan.next() {
        Err(error) if error.is_unexpected_eof() => Ok(None),
        other => Ok(other?),
    }
}

/// WAL totals that are printed before the first entry.
#[derive(Default)]
struct Summary {
    metadata: Metadata,
    state: HardState,
    last: u64,
    count: u64,
}

impl Summary {
    fn read(fs: &dyn Fs, dirs: &DataDir, start: u64) -> Result<Self, Error> {
        let mut summary = Self::default();
        let mut scan = Scan::all(fs, &dirs.wal)?;
        while let Some(record) = next(&mut scan)? {
            match record {
                LogRecord::Metadata(bytes) => {
                    summary.metadata = Metadata::decode(&bytes[..]).unwrap_or_default();
                }
                LogRecord::State(state) => summary.state = state,
                LogRecord::Entry(entry) if entry.index >= start => {
                    summary.last = entry.index;
                    summary.count = entry.index - start + 1;
                }
                _ => {}
            }
        }
        Ok(summary)
    }
}

fn snapshot_text(snapshot: &WalSnapshot) -> String {
    let state = snapshot.conf_state.clone().unwrap_or_default();
    let nodes: Vec<String> = state.voters.iter().map(|id| Hex(*id).to_string()).collect();
    format!(
        "term={} index={} nodes=[{}] confstate={}",
        snapshot.term,
        snapshot.index,
        nodes.join(" "),
        cli::text(&membership::conf_state_json(&state))
    )
}

fn describe(entry: &Entry) -> (&'static str, String) {
    if entry.r#type != EntryType::Normal as i32 {
        let text = ConfChange::decode(entry.data.clone()).map_or("???".to_owned(), |change| {
            let method = match ConfChangeType::try_from(change.r#type) {
                Ok(ConfChangeType::AddNode) => "ConfChangeAddNode",
                Ok(ConfChangeType::RemoveNode) => "ConfChangeRemoveNode",
                Ok(ConfChangeType::UpdateNode) => "ConfChangeUpdateNode",
                Ok(ConfChangeType::AddLearnerNode) => "ConfChangeAddLearnerNode",
                Err(_) => "???",
            };
            format!("method={method} id={}", Hex(change.node_id))
        });
        return ("conf", text);
    }
    if entry.data.is_empty() {
        return ("norm", String::new());
    }
    if membership::is_legacy_entry(&entry.data) {
        return ("norm", format!("v2 request {}", quote_bytes(&entry.data)));
    }
    let request = InternalRaftRequest::decode(entry.data.clone());
    (
        "norm",
        request.map_or("???".to_owned(), |request| request_text(&request)),
    )
}

/// Returns whether a summary from [`request_text`] is that of the request `name`. Only the word
/// after the ID counts, because the rest quotes keys and values.
fn is_request(summary: &str, name: &str) -> bool {
    let request = summary
        .split(' ')
        .nth(1)
        .and_then(|word| word.split_once(':'));
    request.is_some_and(|(found, _)| found.eq_ignore_ascii_case(name))
}

/// Summarizes a request, omitting passwords.
fn request_text(request: &InternalRaftRequest) -> String {
    let id = request
        .header
        .as_ref()
        .map_or(request.id, |header| header.id);
    let mut text = format!("ID:{id}");
    let mut add = |name: &str, details: String| {
        for part in [" ", name, ":<", &details, ">"] {
            text.push_str(part);
        }
    };
    if let Some(put) = &request.put {
        let lease = if put.lease == 0 {
            String::new()
        } else {
            format!(" lease:{}", put.lease)
        };
        add(
            "put",
            format!(
                "key:{} value:{}{lease}",
                quote_bytes(&put.key),
                quote_bytes(&put.value)
            ),
        );
    }
    if let Some(delete) = &request.delete_range {
        add(
            "delete_range",
            format!(
                "key:{} range_end:{}",
                quote_bytes(&delete.key),
                quote_bytes(&delete.range_end)
            ),
        );
    }
    if let Some(txn) = &request.txn {
        let counts = (txn.compare.len(), txn.success.len(), txn.failure.len());
        add(
            "txn",
            format!(
                "{} compares, {} or {} requests",
                counts.0, counts.1, counts.2
            ),
        );
    }
    if let Some(compaction) = &request.compaction {
        add("compaction", format!("revision:{}", compaction.revision));
    }
    if let Some(grant) = &request.lease_grant {
        add("lease_grant", format!("TTL:{} ID:{}", grant.ttl, grant.id));
    }
    if let Some(revoke) = &request.lease_revoke {
        add("lease_revoke", format!("ID:{}", revoke.id));
    }
    if let Some(points) = &request.lease_checkpoint {
        add(
            "lease_checkpoint",
            format!("{} leases", points.checkpoints.len()),
        );
    }
    if let Some(alarm) = &request.alarm {
        add(
            "alarm",
            format!(
                "action:{} memberID:{} alarm:{}",
                alarm.action, alarm.member_id, alarm.alarm
            ),
        );
    }
    if let Some(version) = &request.cluster_version_set {
        add(
            "cluster_version_set",
            format!("ver:{}", quote(&version.ver)),
        );
    }
    if let Some(member) = &request.cluster_member_attr_set {
        add(
            "cluster_member_attr_set",
            format!("member_ID:{}", member.member_id),
        );
    }
    if let Some(info) = &request.downgrade_info_set {
        add(
            "downgrade_info_set",
            format!("enabled:{} ver:{}", info.enabled, quote(&info.ver)),
        );
    }
    let auth = [
        ("auth_enable", request.auth_enable.is_some()),
        ("auth_disable", request.auth_disable.is_some()),
        ("authenticate", request.authenticate.is_some()),
        ("auth_user_add", request.auth_user_add.is_some()),
        ("auth_user_delete", request.auth_user_delete.is_some()),
        (
            "auth_user_change_password",
            request.auth_user_change_password.is_some(),
        ),
        (
            "auth_user_grant_role",
            request.auth_user_grant_role.is_some(),
        ),
        (
            "auth_user_revoke_role",
            request.auth_user_revoke_role.is_some(),
        ),
        ("auth_role_add", request.auth_role_add.is_some()),
        ("auth_role_delete", request.auth_role_delete.is_some()),
        (
            "auth_role_grant_permission",
            request.auth_role_grant_permission.is_some(),
        ),
        (
            "auth_role_revoke_permission",
            request.auth_role_revoke_permission.is_some(),
        ),
    ];
    for (name, _) in auth.into_iter().filter(|(_, is_set)| *is_set) {
        add(name, String::new());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_type_filter_ignores_keys_and_values() {
        let summary = request_text(&InternalRaftRequest {
            put: Some(api::etcdserverpb::PutRequest {
                value: " txn:<".into(),
                ..Default::default()
            }),
            ..Default::default()
        });
        assert!(is_request(&summary, "Put"));
        assert!(!is_request(&summary, "txn"));
        assert!(!is_request(&summary, "key"));
    }
}
