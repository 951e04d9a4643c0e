//! The `etcd` server binary.

mod allocator;
mod check;
mod hints;
mod server;

use config::{Input, Outcome, Version};

/// The version that `--version` and the startup log line report.
const VERSION: Version<'static> = Version {
    release: api::RELEASE,
    commit: build_info::COMMIT,
    compiler: concat!("rust", env!("CARGO_PKG_RUST_VERSION")),
};

/// Exits if an argument or `ETCD_*` variable is not UTF-8. A lossy conversion could name a
/// different path, such as an empty data directory.
fn reject_non_utf8_input() {
    let invalid = std::env::args_os()
        .find(|arg| arg.to_str().is_none())
        .map(|arg| format!("argument {}", arg.display()))
        .or_else(|| {
            let is_etcd_variable =
                |name: &std::ffi::OsString| name.as_encoded_bytes().starts_with(b"ETCD_");
            std::env::vars_os()
                .find(|(name, value)| {
                    is_etcd_variable(name) && (name.to_str().is_none() || value.to_str().is_none())
                })
                // The value may be a password.
                .map(|(name, _)| format!("environment variable {}", name.display()))
        });
    if let Some(invalid) = invalid {
        logging::fatal(
            "failed to verify flags",
            &[("error", format!("{invalid} is not UTF-8").into())],
        );
    }
}

fn main() {
    failpoint::start();
    logging::init();
    logging::check_client_level();
    reject_non_utf8_input();
    let args: Vec<String> = std::env::args_os()
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    let variables: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, value)| {
            (
                name.to_string_lossy().into_owned(),
                value.to_string_lossy().into_owned(),
            )
        })
        .collect();
    match config::check_architecture(&variables) {
        Ok(record) => record.iter().for_each(logging::emit),
        Err(rejection) => {
            logging::emit(&rejection);
            logging::flush();
            std::process::exit(1);
        }
    }
    allocator::return_unused_memory();
    if args.get(1).is_some_and(|first| proxy::is_command(first)) {
        let code = proxy::main();
        logging::flush();
        std::process::exit(code);
    }
    let input = Input {
        args: &args,
        variables: &variables,
        read_file: &|path| std::fs::read(path),
        version: VERSION,
    };
    let code = match config::parse_installed(&input) {
        Outcome::Exit(exit) => {
            // Flush first, so that earlier log lines precede the printed output.
            logging::flush();
            print!("{}", exit.stdout);
            eprint!("{}", logging::redact_userinfo(&exit.stderr));
            exit.records.iter().for_each(logging::emit);
            hints::explain_exit(&args, &exit);
            exit.code
        }
        Outcome::Run(start) if start.is_check => check::run(&start),
        Outcome::Run(start) => serve(*start),
    };
    logging::flush();
    std::process::exit(code);
}

fn serve(start: config::Start) -> i32 {
    start.early.iter().for_each(logging::emit);
    if let Err(error) = logging::reconfigure(&start.config.logging) {
        let failure = config::failure_records(&error.to_string());
        // The `Running:` line with the arguments is always logged; the other late records are
        // dropped.
        let arguments = start.late.last();
        arguments
            .into_iter()
            .chain(&failure)
            .for_each(logging::emit);
        return 1;
    }
    start.late.iter().for_each(logging::emit);
    server::run(start.config, VERSION)
}
