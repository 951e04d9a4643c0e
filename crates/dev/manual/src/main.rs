//! `manual DIR` writes the manual pages and completions of `etcd`, `etcdctl` and `etcdutl` into a
//! directory. When run from the repository root, it also updates the pages in `docs/reference`.

// The generated files need not be durable.
#![allow(clippy::disallowed_methods)]

use std::path::PathBuf;
use std::process::ExitCode;

use clap_complete::Shell;

fn main() -> ExitCode {
    let Some(dir) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: manual DIR");
        return ExitCode::from(2);
    };
    match write_all(&dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", dir.display());
            ExitCode::FAILURE
        }
    }
}

fn write_all(dir: &std::path::Path) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join("etcd.8"), manual::page()?)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        let (name, script) = manual::completion(shell);
        std::fs::write(dir.join(name), script)?;
    }
    for (name, content) in manual::tools() {
        std::fs::write(dir.join(name), content)?;
    }
    for (path, section) in manual::generated_sections() {
        if let Ok(document) = std::fs::read_to_string(path)
            && let Some(updated) = manual::replace_section(&document, &section)
        {
            std::fs::write(path, updated)?;
        }
    }
    Ok(())
}
