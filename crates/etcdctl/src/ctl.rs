//! Command context: flags, cluster access and output.

use std::io::Write as _;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cli::{Failure, FlagType, Invocation, Output, exit};
use client::{Client, Config};
use tokio::time::timeout;

use crate::diagnosis::{self, Symptoms};
use crate::globals::{COMMAND_TIMEOUT, HEX, WRITE_OUT};
use crate::print::{Buffer, Format, Printable, Style};
use crate::spool::Spool;
use crate::{connect, environment, signals};

/// How long a command that a signal has stopped waits for its remaining output.
const OUTPUT_GRACE: Duration = Duration::from_secs(2);

/// The context of one command invocation.
///
/// A handler first validates its arguments and flags. It then calls [`Ctl::client`], which applies
/// the environment variables and logs in, and finally passes the response to [`Ctl::print`].
pub struct Ctl<'a> {
    /// Flags, arguments, standard output and standard error.
    pub call: &'a mut Invocation,
    style: Style,
    config: Option<Config>,
    /// The spool of standard output, in a [`long_running`] command.
    spool: Option<Spool>,
    /// What the command's clients have run into.
    pub(crate) symptoms: Arc<Symptoms>,
    /// Additional `ETCDCTL_*` variables that must not be reported as unrecognized.
    pub known_variables: &'static [&'static str],
}

/// Wraps an async function as a command handler: `Command::new(…).run(online(grant))`.
pub fn online(
    work: impl AsyncFn(&mut Ctl<'_>) -> Result<(), Failure> + 'static,
) -> impl Fn(&mut Invocation) -> Result<(), Failure> + 'static {
    move |call| {
        let err = call.err.clone();
        let symptoms = Arc::default();
        let mut ctl = Ctl::new(call, Arc::clone(&symptoms));
        block_on(pin!(work(&mut ctl)), &symptoms, err)
    }
}

/// Like [`online`], for a command that must keep working while its output is blocked. What it
/// prints goes through a [`Spool`].
pub(crate) fn long_running(
    work: impl AsyncFn(&mut Ctl<'_>) -> Result<(), Failure> + 'static,
) -> impl Fn(&mut Invocation) -> Result<(), Failure> + 'static {
    move |call| {
        let (out, err) = Spool::standard()?;
        call.out = call.out.relayed_by(out.clone());
        call.err = call.err.relayed_by(err.clone());
        let messages = call.err.clone();
        let symptoms = Arc::default();
        let mut ctl = Ctl::new(call, Arc::clone(&symptoms));
        ctl.spool = Some(out.clone());
        let mut result = block_on(pin!(work(&mut ctl)), &symptoms, messages);
        // After a signal, the last message must not wait for longer than the others.
        if let Err(failure) = &mut result
            && signals::is_stopping()
            && let Some(message) = failure.message.take()
        {
            let _ = writeln!(ctl.call.err, "Error: {message}");
            failure.advice.clear();
        }
        finish_output(result, &out, &err)
    }
}

/// Waits for the output of a command that has ended with `result`.
fn finish_output(result: Result<(), Failure>, out: &Spool, err: &Spool) -> Result<(), Failure> {
    // Nothing is left to clean up, and the wait may never end.
    cli::signals::hand_back();
    let limit = if signals::is_stopping() {
        OUTPUT_GRACE
    } else {
        Duration::MAX
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    let (printed, logged) = runtime.block_on(async {
        tokio::join!(timeout(limit, out.written()), timeout(limit, err.written()))
    });
    match (result, printed) {
        // The error message would block too.
        (Err(failure), _) if logged.is_err() => Err(Failure::silent(failure.code)),
        (Ok(()), Ok(Err(error))) => Err(error.into()),
        (result, _) => result,
    }
}

/// Runs a command's future on a new runtime, and explains its failure. The future is a trait object
/// so that the runtime is compiled once instead of once per command.
fn block_on(
    work: Pin<&mut dyn Future<Output = Result<(), Failure>>>,
    symptoms: &Symptoms,
    err: Output,
) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(diagnosis::accompany(work, symptoms, err));
    // A blocking task may still be waiting for standard input.
    runtime.shutdown_background();
    result
}

impl<'a> Ctl<'a> {
    fn new(call: &'a mut Invocation, symptoms: Arc<Symptoms>) -> Self {
        Self {
            call,
            style: Style {
                format: Format::Simple,
                hex: false,
            },
            config: None,
            spool: None,
            symptoms,
            known_variables: &[],
        }
    }

    /// Returns the value of a flag.
    pub fn flag<T: FlagType>(&self, flag: &cli::Flag<T>) -> T {
        self.call.flags.get(flag)
    }

    /// Returns `--command-timeout`. Its environment variable applies only after [`Ctl::config`] has
    /// run.
    pub fn timeout(&self) -> Duration {
        self.flag(&COMMAND_TIMEOUT)
    }

    /// Returns the client configuration from flags and environment. It is cached, so the password
    /// prompt appears at most once.
    pub async fn config(&mut self) -> Result<Config, Failure> {
        if let Some(config) = &self.config {
            return Ok(config.clone());
        }
        environment::apply(self.call, self.known_variables)?;
        let format = self.flag(&WRITE_OUT);
        let unknown = || Failure::new(exit::BAD_FEATURE, "unsupported output format");
        self.style = Style {
            format: Format::from_name(&format).ok_or_else(unknown)?,
            hex: self.flag(&HEX),
        };
        let config = connect::config(self.call, &self.symptoms).await?;
        self.symptoms.set_settings(config.clone(), self.timeout());
        self.config = Some(config.clone());
        Ok(config)
    }

    /// Returns a client without a deadline.
    pub async fn client(&mut self) -> Result<Client, Failure> {
        let config = self.config().await?;
        connect::client(config).await
    }

    /// Returns a client for short commands, with a deadline of `--command-timeout` from now. As in
    /// etcd's etcdctl, the flag's environment variable is ignored here.
    pub async fn client_with_deadline(&mut self) -> Result<Client, Failure> {
        let deadline = Instant::now() + self.timeout();
        Ok(self.client().await?.with_deadline(deadline))
    }

    /// Returns the output style. It is set by the first call of [`Ctl::config`].
    pub fn style(&self) -> Style {
        self.style
    }

    /// Prints a response in the selected format.
    pub fn print(&mut self, response: &dyn Printable) -> Result<(), Failure> {
        let mut out = Buffer::new(self.call.out.clone());
        self.style.write(response, &mut out)?;
        Ok(out.flush()?)
    }

    /// Returns standard output of a [`long_running`] command, for data that must not be dropped.
    pub(crate) fn spool(&self) -> Spool {
        self.spool.clone().expect("the command is long-running")
    }

    /// Prints a line regardless of the selected format.
    pub fn print_line(&mut self, line: impl std::fmt::Display) -> Result<(), Failure> {
        Ok(writeln!(self.call.out, "{line}")?)
    }
}
