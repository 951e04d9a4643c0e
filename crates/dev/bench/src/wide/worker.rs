//! The worker: a process that makes one measurement.
//!
//! A process of its own has a peak memory of its own, and can be killed together with its programs.
//! It prepares all repeats, times them together, and then undoes them.

use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use api::etcdserverpb::{AuthenticateRequest, MemberListRequest};
use client::{Client, Config};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::calls::{Call, Http};
use super::program::{self, Program};
use super::rows::{Access, Row};
use super::step::{Action, Step, is_request};
use crate::mutual_tls::ClientFiles;
use crate::pair::Side;
use crate::process::{self, Spent};
use crate::{Error, database};

/// A job that takes longer fails.
const TIMEOUT: Duration = Duration::from_mins(10);
/// How long a server keeps working after a write. The backend commits every 100 ms.
const SETTLE_TIME: Duration = Duration::from_millis(120);
/// The password of the data set's users.
const PASSWORD: &str = "secret";
/// The value of `$LEASE` in the first repeat.
const FIRST_LEASE: u64 = 0x1000;
/// Part of every message about an output format that a command does not have.
const NO_SUCH_FORMAT: &str = "supported as output format";

/// How to reach the leader.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Target {
    /// The member's `host:port`, unless the site has no server.
    pub address: Option<String>,
    /// The `host:port` of the proxy for the timed script.
    pub proxy: Option<String>,
    pub tls: Option<ClientFiles>,
    pub has_auth: bool,
}

/// One measurement.
#[derive(Debug, Deserialize, Serialize)]
pub struct Job {
    pub before: String,
    timed: String,
    after: String,
    repeats: u32,
    concurrency: usize,
    reconnects: bool,
    writes: bool,
    access: Access,
    /// The user of the timed script, if the site has authentication.
    user: String,
    pub server: Target,
    /// The servers and the proxy.
    pub pids: Vec<u32>,
    /// The directory of `etcdctl` and `etcdutl`.
    tools: PathBuf,
    pub variables: BTreeMap<String, String>,
}

/// The cost of one operation.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Cost {
    pub wall: Duration,
    pub servers: Option<Spent>,
    pub tool: Spent,
}

/// The result of a job.
#[derive(Debug, Deserialize, Serialize)]
pub enum Outcome {
    Measured(Cost),
    NoSuchFormat,
    Failed(String),
}

impl Outcome {
    pub fn cost(self) -> Result<Cost, Error> {
        match self {
            Self::Measured(cost) => Ok(cost),
            Self::NoSuchFormat => Err(Error::Wide("no such output format".to_owned())),
            Self::Failed(problem) => Err(Error::Wide(problem)),
        }
    }
}

impl Job {
    /// Creates a job that does nothing.
    pub fn new(tools: PathBuf, variables: BTreeMap<String, String>) -> Self {
        Self {
            before: String::new(),
            timed: String::new(),
            after: String::new(),
            repeats: 1,
            concurrency: 1,
            reconnects: false,
            writes: false,
            access: Access::Grpc,
            user: String::new(),
            server: Target::default(),
            pids: Vec::new(),
            tools,
            variables,
        }
    }

    pub fn set_row(&mut self, row: &Row<'_>, side: Side, repeats: u32) {
        row.before(side).clone_into(&mut self.before);
        self.timed = row.script(side);
        self.after.clone_from(&row.case.after);
        self.repeats = repeats;
        self.concurrency = row.case.concurrency.unwrap_or(1);
        self.reconnects = row.case.reconnects;
        self.writes = row.case.writes();
        self.access = row.access;
        row.user().clone_into(&mut self.user);
    }

    /// Runs the job in a new worker, whose working directory is empty.
    pub fn submit(&self) -> Result<Outcome, Error> {
        let dir = tempfile::tempdir()?;
        let mut input = tempfile::tempfile()?;
        input.write_all(&serde_json::to_vec(self)?)?;
        input.rewind()?;
        let output = Command::new(std::env::current_exe()?)
            .arg("wide-worker")
            .current_dir(dir.path())
            .process_group(0)
            .stdin(input)
            .stderr(Stdio::inherit())
            .output()?;
        if !output.status.success() {
            let problem = format!("the worker timed out or crashed: {}", output.status);
            return Err(Error::Wide(problem));
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

/// Reads a job from standard input, and writes its outcome to standard output.
pub fn main() -> Result<(), Error> {
    let job: Job = serde_json::from_reader(std::io::stdin().lock())?;
    std::thread::spawn(|| {
        std::thread::sleep(TIMEOUT);
        rustix::process::kill_current_process_group(rustix::process::Signal::KILL)
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let outcome = match measure(&job, &runtime) {
        Ok(cost) => Outcome::Measured(cost),
        Err(error) if error.to_string().contains(NO_SUCH_FORMAT) => Outcome::NoSuchFormat,
        Err(error) => Outcome::Failed(error.to_string()),
    };
    Ok(serde_json::to_writer(std::io::stdout(), &outcome)?)
}

fn measure(job: &Job, runtime: &tokio::runtime::Runtime) -> Result<Cost, Error> {
    let address = job.server.address.as_deref();
    let admin = runtime.block_on(Session::open(job, address, Access::Grpc, "root"))?;
    let address = job.server.proxy.as_deref().or(address);
    let timed = runtime.block_on(Session::open(job, address, job.access, &job.user))?;
    let mut repeats = Vec::new();
    for repeat in 0..job.repeats {
        runtime.block_on(admin.run_script(&job.before, repeat))?;
        let lines = job.timed.lines();
        let steps = lines.map(|line| timed.prepare(&runtime.block_on(admin.expand(line, repeat))?));
        repeats.push(steps.collect::<Result<Vec<_>, _>>()?);
    }
    let settle = || {
        if job.writes && !job.pids.is_empty() {
            std::thread::sleep(SETTLE_TIME);
        }
    };
    // Earlier writes must not keep the disk or the server busy.
    settle();
    if job.writes || job.pids.is_empty() {
        rustix::fs::syncfs(std::fs::File::open(".")?).map_err(std::io::Error::from)?;
    }
    let samples = || job.pids.iter().map(|pid| process::sample(Some(*pid)));
    let cpu = || {
        samples()
            .map(|it| Ok(it?.cpu))
            .sum::<Result<Duration, Error>>()
    };
    let heap = || samples().flatten().map(|it| it.anonymous).sum();
    let cpu_before = cpu()?;
    let (result, heaps) = process::with_samples(heap, || runtime.block_on(timed.time(repeats)));
    let (wall, tool) = result?;
    settle();
    let servers = Spent {
        cpu: cpu()?.saturating_sub(cpu_before) / job.repeats,
        memory: heaps.into_iter().max().unwrap_or(0),
    };
    for repeat in 0..job.repeats {
        runtime.block_on(admin.run_script(&job.after, repeat))?;
    }
    Ok(Cost {
        wall,
        servers: (!job.pids.is_empty()).then_some(servers),
        tool,
    })
}

/// A step with nothing left to do but to run.
enum Prepared {
    Call(Call),
    Http(Http),
    Program(Box<Program>),
}

/// The connections of one user, through one access.
struct Session<'a> {
    job: &'a Job,
    access: Access,
    /// The flags with which `etcdctl` connects in the same way.
    flags: Vec<String>,
    config: Config,
    client: Option<Client>,
    http: reqwest::Client,
}

impl<'a> Session<'a> {
    async fn open(
        job: &'a Job,
        address: Option<&str>,
        access: Access,
        user: &str,
    ) -> Result<Self, Error> {
        let mut config = Config::new(address);
        let mut flags = Vec::from_iter(address.map(|it| format!("--endpoints={it}")));
        flags.push(format!("--command-timeout={}s", TIMEOUT.as_secs()));
        if let Some(files) = &job.server.tls {
            config.tls = Some(files.config());
            flags.extend(files.flags());
        }
        let mut headers = reqwest::header::HeaderMap::new();
        if job.server.has_auth {
            let login = AuthenticateRequest {
                name: user.to_owned(),
                password: PASSWORD.to_owned(),
            };
            let client = Client::new(config.clone()).await?;
            config.token = client.authenticate(login).await?.token;
            flags.push(format!("--user={user}:{PASSWORD}"));
            let token = config.token.parse().map_err(std::io::Error::other)?;
            headers.insert(reqwest::header::AUTHORIZATION, token);
        }
        // A retry would hide a failure.
        config.max_attempts = 1;
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]);
        let idle_connections = if job.reconnects { 0 } else { usize::MAX };
        let http = http.pool_max_idle_per_host(idle_connections);
        let mut session = Self {
            job,
            access,
            flags,
            config,
            client: None,
            http: http.default_headers(headers).build()?,
        };
        if address.is_some() {
            session.client = Some(Client::new(session.config.clone()).await?);
            // This opens the connection before anything is timed.
            session.run_script(r#"Range {"key":'none'}"#, 0).await?;
        }
        Ok(session)
    }

    fn client(&self) -> Result<&Client, Error> {
        let client = self.client.as_ref();
        client.ok_or_else(|| Error::Wide("the site has no server".to_owned()))
    }

    /// Replaces the variables of a line. An ID is decimal in a call, and hexadecimal for a program.
    async fn expand(&self, line: &str, repeat: u32) -> Result<String, Error> {
        let id = |id: u64| {
            if is_request(line) {
                id.to_string()
            } else {
                format!("{id:x}")
            }
        };
        let lease = FIRST_LEASE + u64::from(repeat);
        let mut parts = line.split('$');
        let mut expanded = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let rest = part.trim_start_matches(|it: char| it.is_ascii_uppercase());
            let name = &part[..part.len() - rest.len()];
            let value = match name {
                "N" => repeat.to_string(),
                "LEASE" => id(lease),
                "HEX" => format!("{lease:x}"),
                "REV" => database::revision_of(self.client()?).await?.to_string(),
                "SELF" => id(self.member(true).await?),
                "OTHER" => id(self.member(false).await?),
                _ => match self.job.variables.get(name) {
                    Some(value) => value.clone(),
                    None => return Err(Error::Wide(format!("unknown variable ${name}"))),
                },
            };
            expanded += &value;
            expanded += rest;
        }
        Ok(expanded)
    }

    /// Returns the ID of the session's own member, or of another one.
    async fn member(&self, is_own: bool) -> Result<u64, Error> {
        let request = MemberListRequest::default();
        let list = self.client()?.member_list(request).await?;
        let own = list.header.map(|header| header.member_id);
        let mut ids = list.members.iter().map(|member| member.id);
        let id = ids.find(|id| (Some(*id) == own) == is_own);
        id.ok_or_else(|| Error::Wide("there is no such member".to_owned()))
    }

    fn prepare(&self, line: &str) -> Result<Prepared, Error> {
        let Step { action, until } = Step::parse(line)?;
        Ok(match action {
            Action::Call { method, json } if self.access == Access::Json => {
                Prepared::Http(Http::post(&self.config.endpoints[0], method, json, until)?)
            }
            Action::Call { method, json } => Prepared::Call(Call::new(method, &json, until)?),
            Action::Get { url } => Prepared::Http(Http::get(url)),
            Action::Program { words, input } => {
                let mut command = Command::new(program::locate(&words[0], &self.job.tools)?);
                if words[0] == "etcdctl" {
                    // etcdctl would add the endpoints of a second flag to those of the first.
                    let has_own = line.contains("--endpoints=");
                    let is_kept = |it: &&String| !(has_own && it.starts_with("--endpoints="));
                    command.args(self.flags.iter().filter(is_kept));
                }
                command.args(&words[1..]).env_clear();
                command
                    .envs(std::env::vars().filter(|(name, _)| name == "PATH" || name == "TMPDIR"));
                Prepared::Program(Box::new(Program::new(command, &input, until)?))
            }
        })
    }

    /// Runs a step, and returns what it has spent if it is a program.
    async fn run(&self, step: &mut Prepared) -> Result<Option<Spent>, Error> {
        match step {
            Prepared::Program(program) => return program.run(self.client.as_ref()).await.map(Some),
            Prepared::Http(request) => request.send(&self.http).await?,
            Prepared::Call(call) => {
                let client = if self.job.reconnects {
                    &Client::new(self.config.clone()).await?
                } else {
                    self.client()?
                };
                match self.access {
                    Access::Client => Box::pin(call.typed(client)).await?,
                    _ => call.encoded(client).await?,
                }
            }
        }
        Ok(None)
    }

    async fn run_script(&self, script: &str, repeat: u32) -> Result<(), Error> {
        for line in script.lines() {
            let mut step = self.prepare(&self.expand(line, repeat).await?)?;
            self.run(&mut step).await?;
        }
        Ok(())
    }

    /// Runs all repeats, and returns the wall time of one, and what its tool has spent. The tool is
    /// the programs, or this process if there are none.
    async fn time(&self, mut repeats: Vec<Vec<Prepared>>) -> Result<(Duration, Spent), Error> {
        let cpu_before = process::own()?.cpu;
        let begun = Instant::now();
        let runs = stream::iter(&mut repeats).map(async |steps| {
            let mut programs = Vec::new();
            for step in steps {
                programs.extend(self.run(step).await?);
            }
            Ok::<_, Error>(programs)
        });
        let runs = runs.buffer_unordered(self.job.concurrency);
        let programs: Vec<Spent> = runs.try_concat().await?;
        let wall = begun.elapsed();
        let mut tool = process::own()?;
        tool.cpu -= cpu_before;
        if let Some(memory) = programs.iter().map(|it| it.memory).max() {
            let cpu = programs.iter().map(|it| it.cpu).sum();
            tool = Spent { cpu, memory };
        }
        tool.cpu /= self.job.repeats;
        Ok((wall / self.job.repeats, tool))
    }
}
