//! Two servers that are asked the same, and what of an answer must be the same.

use std::path::PathBuf;

use testkit::raw_http::{self, Answer, Until};
use testkit::{Server, own};

/// A request.
#[derive(Clone, Debug)]
pub struct Step {
    pub method: &'static str,
    pub path: String,
    /// Complete lines; `{TOKEN}` is the last token the server gave.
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

/// Steps of many bodies for a path each.
pub fn posts(pairs: &[(&str, &str)]) -> Vec<Step> {
    let post = |(path, body): &(&str, &str)| Step::post(path, *body);
    pairs.iter().map(post).collect()
}

struct Side {
    server: Server,
    token: String,
}

impl Side {
    fn start(program: PathBuf, args: &[&str]) -> Self {
        let server = Server::builder(program).args(args).start();
        let server = server.inspect(Server::wait_storage_version);
        Self {
            server: server.unwrap_or_else(|error| panic!("{error}")),
            token: String::new(),
        }
    }

    fn play(&mut self, step: &Step) -> String {
        let headers = step.headers.replace("{TOKEN}", &self.token);
        let request = raw_http::request(step.method, &step.path, &headers, &step.body);
        let answer = raw_http::exchange(&self.server.endpoint(), &request, step.until);
        if let Some(token) = between(&answer.text(), "\"token\":\"", "\"") {
            token.clone_into(&mut self.token);
        }
        normal(&answer)
    }
}

/// Plays the steps to two fresh servers started with the same flags, and compares the answers.
pub fn same(real: PathBuf, args: &[&str], steps: &[Step]) {
    same_with(real, [args, args], steps);
}

/// [`same`] with flags for ours, and others for theirs.
pub fn same_with(real: PathBuf, args: [&[&str]; 2], steps: &[Step]) {
    let [our_args, their_args] = args;
    let (ours, theirs) = std::thread::scope(|scope| {
        let play = |program: PathBuf, args: &[&str]| {
            let mut side = Side::start(program, args);
            steps.iter().map(|step| side.play(step)).collect::<Vec<_>>()
        };
        let theirs = scope.spawn(move || play(real, their_args));
        (
            play(own::etcd(), our_args),
            theirs.join().expect("real etcd answers"),
        )
    });
    let mut differences = Vec::new();
    for ((step, ours), theirs) in steps.iter().zip(&ours).zip(&theirs) {
        let body = String::from_utf8_lossy(&step.body);
        let body: String = body.chars().take(300).collect();
        let asked = format!("{} {} {:?} {body}", step.method, step.path, step.headers);
        if std::env::var_os("STELE_SHOW").is_some() {
            println!("{asked}\n{ours}");
        }
        if ours != theirs {
            differences.push(format!("{asked}\n--- ours\n{ours}--- real etcd\n{theirs}"));
        }
    }
    println!("{} requests compared", steps.len());
    let count = differences.len();
    differences.truncate(25);
    assert!(
        differences.is_empty(),
        "{count} answers differ:\n{}",
        differences.join("\n")
    );
}

/// Headers that mean something to clients.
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

/// What must be the same of an answer.
pub fn normal(answer: &Answer) -> String {
    let mut lines = vec![answer.status.to_string()];
    for name in HEADERS {
        lines.extend(answer.header(name).map(|value| format!("{name}: {value}")));
    }
    if !answer.ended {
        lines.push("<goes on>".to_owned());
    }
    for line in answer.text().lines() {
        // How a snapshot is cut depends on the size of the file, and a short one is not.
        let line = masked(line).replace(r#""remaining_bytes":"…","#, "");
        if lines.last() != Some(&line) {
            lines.push(line);
        }
    }
    let last = answer.text().ends_with('\n');
    lines.push(if last { "<line ends>\n" } else { "" }.to_owned());
    lines.join("\n")
}

/// Values that may differ between two correct servers.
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
    // Builds of etcd differ in whether they write blanks between members, and which.
    let mut line = without_blanks(line).replace('\u{a0}', " ");
    // Of two words for a time that is over, etcd says the one that comes first.
    let reset = "stream terminated by RST_STREAM with error code: CANCEL";
    line = line.replace(reset, "context deadline exceeded");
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

fn without_blanks(line: &str) -> String {
    let mut out = String::new();
    let (mut inside, mut escaped) = (false, false);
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
