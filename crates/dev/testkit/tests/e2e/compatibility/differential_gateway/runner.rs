//! Runner that sends the same HTTP requests to two servers and compares the normalized responses.

use std::path::PathBuf;

use testkit::raw::http::{self as raw_http, Response, Until};
use testkit::{Server, own};

/// One HTTP request.
#[derive(Clone, Debug)]
pub struct Step {
    pub method: &'static str,
    pub path: String,
    /// Complete header lines. `{TOKEN}` stands for the last token that the server issued.
    pub headers: String,
    pub body: Vec<u8>,
    pub until: Until,
}

impl Step {
    pub fn new(method: &'static str, path: &str, body: impl Into<Vec<u8>>) -> Self {
        Self {
            method,
            path: path.to_owned(),
            headers: String::new(),
            body: body.into(),
            until: Until::End,
        }
    }

    pub fn post(path: &str, body: impl Into<Vec<u8>>) -> Self {
        Self::new("POST", &format!("/v3/{path}"), body)
    }

    pub fn with(mut self, headers: &str) -> Self {
        self.headers.push_str(headers);
        self
    }

    pub fn until(mut self, until: Until) -> Self {
        self.until = until;
        self
    }
}

/// Returns a POST step for each pair of path and body.
pub fn posts(pairs: &[(&str, &str)]) -> Vec<Step> {
    let post = |(path, body): &(&str, &str)| Step::post(path, *body);
    pairs.iter().map(post).collect()
}

struct Side {
    server: Server,
    token: String,
}

impl Side {
    fn start(binary: PathBuf, args: &[&str]) -> Self {
        let server = Server::builder(binary).args(args).start();
        let server = server.inspect(Server::wait_storage_version);
        Self {
            server: server.unwrap_or_else(|error| panic!("{error}")),
            token: String::new(),
        }
    }

    fn send(&mut self, step: &Step) -> String {
        let headers = step.headers.replace("{TOKEN}", &self.token);
        let request = raw_http::request(step.method, &step.path, &headers, &step.body);
        let response = raw_http::exchange(&self.server.endpoint(), &request, step.until);
        if let Some(token) = between(&response.text(), "\"token\":\"", "\"") {
            token.clone_into(&mut self.token);
        }
        normalize(&response)
    }
}

/// Sends the steps to fresh Stele and etcd servers with the same flags, and asserts equal
/// responses.
pub fn assert_same(real: PathBuf, args: &[&str], steps: &[Step]) {
    assert_same_with(real, [args, args], steps);
}

/// Like [`assert_same`], with separate flags for Stele and etcd, in that order.
pub fn assert_same_with(real: PathBuf, args: [&[&str]; 2], steps: &[Step]) {
    let [our_args, their_args] = args;
    let (ours, theirs) = std::thread::scope(|scope| {
        let run = |binary: PathBuf, args: &[&str]| {
            let mut side = Side::start(binary, args);
            steps.iter().map(|step| side.send(step)).collect::<Vec<_>>()
        };
        let theirs = scope.spawn(move || run(real, their_args));
        (
            run(own::etcd(), our_args),
            theirs.join().expect("etcd responds"),
        )
    });
    let mut differences = Vec::new();
    for ((step, ours), theirs) in steps.iter().zip(&ours).zip(&theirs) {
        let body = String::from_utf8_lossy(&step.body);
        let body: String = body.chars().take(300).collect();
        let request = format!("{} {} {:?} {body}", step.method, step.path, step.headers);
        if std::env::var_os("STELE_SHOW").is_some() {
            println!("{request}\n{ours}");
        }
        if ours != theirs {
            differences.push(format!("{request}\n--- Stele\n{ours}--- etcd\n{theirs}"));
        }
    }
    println!("{} requests compared", steps.len());
    let count = differences.len();
    differences.truncate(25);
    assert!(
        differences.is_empty(),
        "{count} responses differ:\n{}",
        differences.join("\n")
    );
}

/// Response headers that matter to clients.
const HEADERS: [&str; 13] = [
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
    "allow",
    "content-type",
    "grpc-metadata-content-type",
    "location",
    "sec-websocket-accept",
    "sec-websocket-protocol",
    "sec-websocket-version",
    "upgrade",
    "www-authenticate",
    "x-content-type-options",
];

/// Returns the parts of a response that must be equal on both servers.
pub fn normalize(response: &Response) -> String {
    let mut lines = vec![response.status.to_string()];
    for name in HEADERS {
        lines.extend(
            response
                .header(name)
                .map(|value| format!("{name}: {value}")),
        );
    }
    if !response.is_complete {
        lines.push("<goes on>".to_owned());
    }
    for line in response.text().lines() {
        // The chunking of a snapshot depends on the file size, and a small one has a single chunk.
        let line = masked(line).replace(r#""remaining_bytes":"…","#, "");
        if lines.last() != Some(&line) {
            lines.push(line);
        }
    }
    let ends_with_newline = response.text().ends_with('\n');
    lines.push(
        if ends_with_newline {
            "<line ends>\n"
        } else {
            ""
        }
        .to_owned(),
    );
    lines.join("\n")
}

/// JSON fields whose values may differ between two correct servers.
const MASKED: [&str; 10] = [
    "raft_term",
    "raftTerm",
    "raftIndex",
    "raftAppliedIndex",
    "dbSize",
    "dbSizeInUse",
    "token",
    "hash",
    "blob",
    "remaining_bytes",
];

pub fn masked(line: &str) -> String {
    // The whitespace between JSON members, spaces or no-break spaces, varies between etcd builds.
    let mut line = without_spaces(line).replace('\u{a0}', " ");
    // etcd reports a timeout with one of two messages, depending on a race.
    let reset = "stream terminated by RST_STREAM with error code: CANCEL";
    line = line.replace(reset, "context deadline exceeded");
    line = without_syntax_errors(line);
    for key in MASKED {
        let quoted = format!("\"{key}\"");
        let mut at = 0;
        while let Some(found) = line[at..].find(&quoted) {
            let start = at + found + quoted.len();
            let rest = &line[start..];
            let open = rest.len() - rest.trim_start_matches(['"', ':']).len();
            let close = rest[open..]
                .find(['"', ',', '}'])
                .unwrap_or(rest.len() - open);
            line.replace_range(start + open..start + open + close, "…");
            at = start;
        }
    }
    line
}

/// Masks the messages of JSON syntax errors, which Stele and etcd word differently.
fn without_syntax_errors(mut line: String) -> String {
    for prefix in [
        "\"invalid JSON: ",
        "\"invalid character ",
        "\"unexpected EOF\"",
    ] {
        while let Some(start) = line.find(prefix) {
            let mut strings =
                serde_json::Deserializer::from_str(&line[start..]).into_iter::<String>();
            let Some(Ok(_)) = strings.next() else { break };
            let end = start + strings.byte_offset();
            line.replace_range(start..end, "\"<syntax error>\"");
        }
    }
    line
}

fn without_spaces(line: &str) -> String {
    let mut out = String::new();
    let mut inside = false;
    let mut escaped = false;
    for char in line.chars() {
        if inside || char != ' ' || !line.starts_with('{') {
            out.push(char);
        }
        if char == '"' && !escaped {
            inside = !inside;
        }
        escaped = char == '\\' && !escaped;
    }
    out
}

pub fn between<'t>(text: &'t str, before: &str, after: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(before)?;
    rest.split_once(after).map(|(found, _)| found)
}
