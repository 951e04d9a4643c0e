//! Fuzz body for configuration files. Leading lines that start with `--` are command-line
//! arguments.

use config::{Input, Outcome, Version};

/// Parses the input. The result must be a usable configuration or a valid exit code.
pub fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let lines = text.lines().take_while(|line| line.starts_with("--"));
    let mut args = vec!["etcd".to_owned(), "--config-file=etcd.yml".to_owned()];
    args.extend(lines.map(str::to_owned));
    let front: usize = args[2..].iter().map(|line| line.len() + 1).sum();
    let file = text.as_bytes().get(front..).unwrap_or_default();
    let outcome = config::parse(&Input {
        args: &args,
        variables: &[],
        read_file: &|_| Ok(file.to_vec()),
        version: Version {
            release: api::RELEASE,
            commit: "c",
            compiler: "r",
        },
    });
    match outcome {
        Outcome::Run(start) => assert!(!start.config.heartbeat_interval.is_zero()),
        Outcome::Exit(exit) => assert!((0..=2).contains(&exit.code), "{}", exit.code),
    }
}
