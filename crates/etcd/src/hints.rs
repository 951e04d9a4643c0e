//! Lines that follow etcd's errors, and say what to do next.

use std::io::{IsTerminal as _, Write as _};

use logging::Format;

/// Explains an ordinary mistake behind `error`. Only a terminal gets the hint, because standard
/// error is otherwise a log of JSON lines.
pub fn explain(error: &str) {
    let mut stderr = std::io::stderr();
    if let Some(hint) = cli::hint_for(error)
        && stderr.is_terminal()
    {
        logging::flush();
        // A failure to write to standard error cannot be reported.
        let _ = writeln!(stderr, "{hint}");
    }
}

/// Explains why the command line `args` has ended in `exit`, if it was rejected.
pub fn explain_exit(args: &[String], exit: &config::Exit) {
    if exit.code == 0 {
        return;
    }
    let word = args
        .get(1)
        .filter(|word| word.starts_with(char::is_alphabetic));
    let is_meant = |name: &&str| word.is_some_and(|word| cli::is_similar(word, name));
    if let Some(name) = proxy::COMMANDS.into_iter().find(is_meant) {
        logging::flush();
        eprintln!("Did you mean `etcd {name}`?");
    }
    let records = exit.records.iter();
    let logged: String = records
        .map(|one| logging::line(one, Format::Json))
        .collect();
    explain(&(logged + &exit.stderr));
}
