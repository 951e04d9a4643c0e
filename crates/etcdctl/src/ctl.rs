//! Command context: flags, cluster access and output.

use std::io::Write as _;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cli::{Failure, FlagType, Invocation, Output, exit};
use client::{Client, Config};

use crate::diagnosis::{self, Symptoms};
use crate::globals::{COMMAND_TIMEOUT, HEX, WRITE_OUT};
use crate::print::{Format, Printable, Style};
use crate::{connect, environment};

/// The context of one command invocation.
///
/// A handler first validates its arguments and flags. It then calls [`Ctl::client`], which applies
/// the environment variables and logs in, and finally passes the response to [`Ctl::print`].
pub struct Ctl<'a> {
    /// Flags, arguments, standard output and standard error.
    pub call: &'a mut Invocation,
    style: Style,
    config: Option<Config>,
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
        let (err, symptoms) = (call.err.clone(), Arc::default());
        let mut ctl = Ctl::new(call, Arc::clone(&symptoms));
        block_on(pin!(work(&mut ctl)), &symptoms, err)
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
        let bytes = self.style.print(response);
        let bytes = bytes.map_err(|error| Failure::new(exit::BAD_FEATURE, error))?;
        Ok(self.call.out.write_all(&bytes)?)
    }

    /// Like [`Ctl::print`], but flushes the output. For long-running commands.
    pub fn print_and_flush(&mut self, response: &dyn Printable) -> Result<(), Failure> {
        self.print(response)?;
        Ok(self.call.out.flush()?)
    }

    /// Prints a line regardless of the selected format.
    pub fn print_line(&mut self, line: impl std::fmt::Display) -> Result<(), Failure> {
        Ok(writeln!(self.call.out, "{line}")?)
    }
}
