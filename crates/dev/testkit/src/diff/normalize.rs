//! Output normalization: masks the values that necessarily differ between two servers.
//!
//! Only values are replaced, never fields. A missing or extra field still shows as a difference, as
//! do JSON field order, column widths and a missing final newline. The following are masked:
//!
//! * addresses, the test directory, times and durations;
//! * the Raft term and index (two correct members may need different numbers of entries for the
//!   same history);
//! * database file sizes;
//! * the remaining TTL of a lease, and the unspecified order of its keys;
//! * captured values such as lease IDs, also in decimal form;
//! * `HashKV` results, if the script requests it;
//! * the descriptions in help output, which each implementation words differently.

use std::fmt::Write as _;

use super::document::Document;
use super::{help, table};
use crate::etcdctl::Output;
use crate::server::Server;

const RAFT_FIELDS: [&str; 4] = ["raft_term", "raftTerm", "raftIndex", "raftAppliedIndex"];
const SIZE_FIELDS: [&str; 3] = ["dbSize", "dbSizeInUse", "totalSize"];
const TIME_FIELDS: [&str; 3] = ["took", "ts", "ttl"];
const HASH_FIELDS: [&str; 1] = ["hash"];

/// Returns whether this is one of the lines that Stele adds to the output of `version`.
pub fn names_the_build(line: &str) -> bool {
    line.starts_with("Stele version: ") || line.starts_with("Stele commit: ")
}

/// Replaces server-specific values in command output with placeholders.
#[derive(Clone, Debug)]
pub struct Normaliser {
    /// Strings and their placeholders. If one string contains another, the longer comes first.
    replacements: Vec<(String, String)>,
    /// Numeric values of captured hexadecimal IDs, and their placeholders.
    numbers: Vec<(i64, String)>,
}

impl Normaliser {
    /// Creates a normaliser for the output of commands run against `server`.
    pub fn new(server: &Server) -> Self {
        Self {
            replacements: vec![
                (server.endpoint(), "<endpoint>".to_owned()),
                (server.peer_endpoint(), "<peer>".to_owned()),
                (server.home().display().to_string(), "<dir>".to_owned()),
            ],
            numbers: Vec::new(),
        }
    }

    /// Registers another address under which the server is reached.
    pub fn add_endpoint(&mut self, endpoint: &str) {
        let name = "<endpoint>".to_owned();
        self.replacements.push((endpoint.to_owned(), name));
    }

    /// Replaces `value` with `<name>` from now on, in hexadecimal and decimal form.
    pub fn capture(&mut self, name: &str, value: &str) {
        if value.is_empty() {
            return;
        }
        let name = format!("<{name}>");
        if let Ok(number) = u64::from_str_radix(value, 16) {
            self.numbers.push((number as i64, name.clone()));
            self.replacements.push((number.to_string(), name.clone()));
            if value.len() < 16 {
                // Match the padded form too, but keep the separating space.
                let padded = (format!(" {value:>16}"), format!(" {name}"));
                self.replacements.push(padded);
            }
        }
        self.replacements.push((value.to_owned(), name));
    }

    /// Normalises both output streams. With `mask_hash`, hashes are masked too.
    pub fn output(&self, output: Output, mask_hash: bool) -> Output {
        // Output that is not UTF-8 is compared unchanged.
        let text = |bytes: Vec<u8>| match String::from_utf8(bytes) {
            Ok(text) => self.text(&text, mask_hash).into_bytes(),
            Err(error) => error.into_bytes(),
        };
        Output {
            code: output.code,
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    /// Normalises one output stream. With `mask_hash`, hashes are masked too.
    pub fn text(&self, text: &str, mask_hash: bool) -> String {
        let kept = help::without_prose(text);
        let mut lines: Vec<String> = Vec::new();
        let mut rest = kept.lines().filter(|line| !names_the_build(line));
        while let Some(line) = rest.next() {
            if table::is_top_border(line) {
                let mut table_lines = vec![line];
                while let Some(line) = table_lines
                    .last()
                    .filter(|line| !table::is_bottom_border(line))
                    .and(rest.next())
                {
                    table_lines.push(line);
                }
                lines.extend(table::masked(&table_lines, mask_hash, |cell| {
                    self.replace_known_values(cell)
                }));
                continue;
            }
            let line = self.replace_known_values(line);
            lines.push(match Document::parse(&line) {
                Some(document) => self.json(document, mask_hash).to_string(),
                None => plain(&line, mask_hash),
            });
        }
        let end = if text.ends_with('\n') { "\n" } else { "" };
        lines.join("\n") + end
    }

    fn replace_known_values(&self, line: &str) -> String {
        // Go's protobuf text format uses one or two spaces here, depending on the build.
        let mut line = line.replace("  alarm:", " alarm:");
        for (from, to) in &self.replacements {
            // A number inside a JSON document must stay valid JSON, so `json` replaces it.
            let is_number = from.bytes().all(|byte| byte.is_ascii_digit());
            if !(is_number && line.starts_with(['{', '['])) {
                line = line.replace(from, to);
            }
        }
        line
    }

    fn json(&self, document: Document, mask_hash: bool) -> Document {
        match document {
            Document::Object(mut members) => {
                let has = |name| members.iter().any(|(known, _)| known == name);
                let is_lease = has("granted-ttl");
                let is_log = has("level") && has("msg");
                members.retain(|(name, _)| !(is_log && is_noise(name)));
                for (name, value) in &mut members {
                    if let Document::Array(items) = value {
                        sort(name, items, is_lease);
                    }
                }
                let members = members.into_iter().map(|(name, value)| {
                    let value = self.field(&name, value, mask_hash);
                    (name, value)
                });
                Document::Object(members.collect())
            }
            Document::Array(items) => {
                let items = items.into_iter().map(|item| self.json(item, mask_hash));
                Document::Array(items.collect())
            }
            Document::Scalar(text) => {
                // Member IDs may not fit into an `i64`.
                let unsigned = || text.parse::<u64>().ok().map(|id| id as i64);
                let number = text.parse::<i64>().ok().or_else(unsigned);
                let known = number.and_then(|number| {
                    let mut numbers = self.numbers.iter();
                    numbers.find(|(value, _)| *value == number)
                });
                known.map_or(Document::Scalar(text), |(_, name)| Document::string(name))
            }
        }
    }

    fn field(&self, name: &str, value: Document, mask_hash: bool) -> Document {
        let masked = [
            (&RAFT_FIELDS[..], "<raft>"),
            (&SIZE_FIELDS[..], "<size>"),
            (&TIME_FIELDS[..], "<time>"),
        ];
        // A TTL of -1 means that the lease does not exist, and must be compared.
        if matches!(&value, Document::Scalar(text) if text == "-1") {
            return value;
        }
        for (names, mask) in masked {
            if names.contains(&name) {
                return Document::string(mask);
            }
        }
        if mask_hash && HASH_FIELDS.contains(&name) {
            return Document::string("<hash>");
        }
        self.json(value, mask_hash)
    }
}

/// Sorts an array whose order is not significant.
fn sort(name: &str, items: &mut [Document], is_lease: bool) {
    match name {
        "keys" if is_lease => items.sort_by_key(Document::to_string),
        // Members are listed by ID, and the ID of a member added at runtime depends on the time.
        "members" => items.sort_by_key(|member| match member {
            Document::Object(members) => {
                let urls = members.iter().find(|(name, _)| name == "peerURLs");
                urls.map_or_else(String::new, |(_, urls)| urls.to_string())
            }
            other => other.to_string(),
        }),
        _ => {}
    }
}

/// Normalises a line in the `simple` or `fields` format.
fn plain(line: &str, mask_hash: bool) -> String {
    // Members are listed by ID, and the new member's ID depends on the time.
    if let Some(list) = line.strip_prefix("ETCD_INITIAL_CLUSTER=\"") {
        let mut members: Vec<&str> = list.trim_end_matches('"').split(',').collect();
        members.sort_unstable();
        return format!("ETCD_INITIAL_CLUSTER=\"{}\"", members.join(","));
    }
    if let Some((name, value)) = line.split_once(" : ") {
        let name_only = name.trim_matches('"');
        let masked = match name_only {
            "RaftTerm" | "RaftIndex" | "RaftAppliedIndex" => Some("<raft>"),
            "DBSize" | "DBSizeInUse" => Some("<size>"),
            "Took" => Some("<time>"),
            // The remaining TTL; the granted TTL is a separate field. -1 means that the lease does
            // not exist.
            "TTL" if value != "-1" => Some("<time>"),
            "Hash" if mask_hash => Some("<hash>"),
            _ => None,
        };
        if let Some(masked) = masked {
            return format!("{name} : {masked}");
        }
    }
    let line = status_line(line, mask_hash).unwrap_or_else(|| line.to_owned());
    let line = without_date(&line);
    let line = mask_between(&line, "remaining(", "s)", "<time>");
    let line = sorted_between(&line, "attached keys([", "])");
    let line = mask_after(&line, "took = ", "<time>");
    mask_after(&line, "took ", "<time>")
}

/// Masks a line of `endpoint status`, `endpoint hashkv` or `snapshot status` in the `simple`
/// format.
fn status_line(line: &str, mask_hash: bool) -> Option<String> {
    let mut cells: Vec<&str> = line.split(", ").collect();
    let masked: &[(usize, &str)] = match (cells[0], cells.len()) {
        ("<endpoint>", 16) => &[
            (4, "<size>"),
            (5, "<size>"),
            (6, "<size>"),
            (10, "<raft>"),
            (11, "<raft>"),
            (12, "<raft>"),
        ],
        ("<endpoint>", 3) if mask_hash => &[(1, "<hash>")],
        // `snapshot status`: hash, revision, keys, size, version.
        (_, 5) if cells[3].ends_with('B') && mask_hash => &[(0, "<hash>"), (3, "<size>")],
        (_, 5) if cells[3].ends_with('B') => &[(3, "<size>")],
        _ => return None,
    };
    for (index, name) in masked {
        cells[*index] = name;
    }
    Some(cells.join(", "))
}

/// Returns an encoded response in hexadecimal, without the Raft term of its header.
pub(super) fn protobuf(bytes: &[u8]) -> String {
    let mut kept = bytes.to_vec();
    if let Some((start, end)) = raft_term(bytes) {
        kept.drain(start..end);
    }
    to_hex(&kept)
}

/// Encodes bytes in hexadecimal.
pub(super) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Returns the byte range of the header's field 4, `raft_term`. The header is the first field of a
/// response or, for leases, the whole output.
fn raft_term(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut at = if *bytes.first()? == 0x0a { 2 } else { 0 };
    loop {
        let tag = *bytes.get(at)?;
        let length = bytes
            .get(at + 1..)?
            .iter()
            .position(|byte| byte & 0x80 == 0)?
            + 2;
        match tag {
            0x20 => return Some((at, at + length)),
            0x08 | 0x10 | 0x18 => at += length,
            _ => return None,
        }
    }
}

/// Returns whether a log field describes the circumstances of an event rather than its content.
fn is_noise(key: &str) -> bool {
    matches!(
        key,
        "ts" | "caller" | "target" | "peer" | "attempt" | "stacktrace" | "took" | "size"
    )
}

/// Sorts the words between `before` and `after`. The keys of a lease are listed in no particular
/// order.
fn sorted_between(line: &str, before: &str, after: &str) -> String {
    let parts = line
        .split_once(before)
        .and_then(|(head, rest)| Some((head, rest.rsplit_once(after)?)));
    let Some((head, (inner, tail))) = parts else {
        return line.to_owned();
    };
    let mut words: Vec<&str> = inner.split(' ').collect();
    words.sort_unstable();
    format!("{head}{before}{}{after}{tail}", words.join(" "))
}

fn mask_between(line: &str, before: &str, after: &str, name: &str) -> String {
    let Some((head, rest)) = line.split_once(before) else {
        return line.to_owned();
    };
    let Some((_, tail)) = rest.split_once(after) else {
        return line.to_owned();
    };
    format!("{head}{before}{name}{after}{tail}")
}

/// Masks the timestamp at the start of a line from Go's `log` package.
fn without_date(line: &str) -> String {
    const PATTERN: &[u8] = b"0000/00/00 00:00:00 ";
    let same = |(byte, form): (u8, &u8)| byte == *form || *form == b'0' && byte.is_ascii_digit();
    let is_dated = line.len() >= PATTERN.len() && line.bytes().zip(PATTERN).all(same);
    if is_dated {
        format!("<time> {}", &line[PATTERN.len()..])
    } else {
        line.to_owned()
    }
}

/// Masks the word after `before` if it starts with a digit.
fn mask_after(line: &str, before: &str, name: &str) -> String {
    let Some((head, rest)) = line.split_once(before) else {
        return line.to_owned();
    };
    if !rest.starts_with(|c: char| c.is_ascii_digit()) {
        return line.to_owned();
    }
    let tail = rest.split_once(' ').map_or("", |(_, tail)| tail);
    let blank = if tail.is_empty() { "" } else { " " };
    format!("{head}{before}{name}{blank}{tail}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normaliser() -> Normaliser {
        Normaliser {
            replacements: vec![("127.0.0.1:20001".to_owned(), "<endpoint>".to_owned())],
            numbers: Vec::new(),
        }
    }

    #[test]
    fn only_values_that_must_differ_are_masked() {
        let normal = normaliser();
        let text = normal.text("{\"header\":{\"revision\":7,\"raft_term\":3},\"count\":1}\n\"RaftTerm\" : 4\n\"Revision\" : 4", false);
        assert_eq!(
            text,
            "{\"header\":{\"revision\":7,\"raft_term\":\"<raft>\"},\"count\":1}\n\"RaftTerm\" : <raft>\n\"Revision\" : 4"
        );
    }

    #[test]
    fn status_lines_keep_deterministic_cells() {
        let line = "127.0.0.1:20001, 8e9e05c52164694d, 3.7.3, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true, false, 2, 9, 9, , , false";
        assert_eq!(
            normaliser().text(line, false),
            "<endpoint>, 8e9e05c52164694d, 3.7.3, 3.7.0, <size>, <size>, <size>, 2.1 GB, true, false, <raft>, <raft>, <raft>, , , false"
        );
    }

    #[test]
    fn members_are_compared_in_the_order_of_their_names() {
        let line = "ETCD_INITIAL_CLUSTER=\"m2=http://b,m1=http://a\"";
        assert_eq!(
            normaliser().text(line, false),
            "ETCD_INITIAL_CLUSTER=\"m1=http://a,m2=http://b\""
        );
    }

    #[test]
    fn masks_captured_ids_in_hex_and_decimal() {
        let mut normal = normaliser();
        normal.capture("L", "00000000000003e9");
        assert_eq!(
            normal.text("lease 00000000000003e9 revoked", false),
            "lease <L> revoked"
        );
        assert_eq!(
            normal.text("{\"ID\":1001,\"n\":10010}", false),
            "{\"ID\":\"<L>\",\"n\":10010}"
        );
        normal.capture("M", "a4e7f7d0e2f1c006");
        let id = 0xa4e7_f7d0_e2f1_c006_u64;
        assert_eq!(
            normal.text(&format!("{{\"ID\":{id}}}"), false),
            "{\"ID\":\"<M>\"}"
        );
    }

    #[test]
    fn masks_short_id_with_its_padding() {
        let mut normal = normaliser();
        normal.capture("M", "f5e59895650158e");
        assert_eq!(
            normal.text("Member  f5e59895650158e added, f5e59895650158e", false),
            "Member <M> added, <M>"
        );
    }

    #[test]
    fn strips_raft_term_from_encoded_response() {
        assert_eq!(
            protobuf(&[0x0a, 6, 0x08, 0x81, 1, 0x18, 2, 0x20, 3, 0x12, 0]),
            "0a06088101 18021200".replace(' ', "")
        );
        assert_eq!(protobuf(&[0x18, 2, 0x20, 3]), "1802");
        assert_eq!(protobuf(&[]), "");
    }

    #[test]
    fn a_plain_log_line_keeps_its_text() {
        let line = "2026/12/22 21:37:02 Invalid value";
        assert_eq!(normaliser().text(line, false), "<time> Invalid value");
        let line = "2026/12/22 is a day";
        assert_eq!(normaliser().text(line, false), line);
    }

    #[test]
    fn keeps_ttl_of_missing_lease() {
        let normal = normaliser();
        assert_eq!(normal.text("{\"ttl\":-1}", false), "{\"ttl\":-1}");
        assert_eq!(normal.text("{\"ttl\":9}", false), "{\"ttl\":\"<time>\"}");
        assert_eq!(
            normal.text(
                "lease 1 granted with TTL(100s), remaining(99s), attached keys([b a])",
                false
            ),
            "lease 1 granted with TTL(100s), remaining(<time>s), attached keys([a b])"
        );
    }
}
