//! `manual DIR` writes the manual pages and completions of `etcd`, `etcdctl` and `etcdutl` into a
//! directory. When run from the repository root, it also updates the generated sections in `docs`.
//!
//! `manual --site DIR` writes only the sections that `packaging/book.py` adds to the site.

// The generated files need not be durable.
#![allow(clippy::disallowed_methods)]

use std::path::Path;
use std::process::ExitCode;

use clap_complete::Shell;

fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    let (dir, result) = match args.as_slice() {
        [flag, dir] if flag == "--site" => (dir, write_site(Path::new(dir))),
        [dir] if dir != "--site" => (dir, write_all(Path::new(dir))),
        _ => {
            eprintln!("usage: manual [--site] DIR");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", dir.display());
            ExitCode::FAILURE
        }
    }
}

fn write_site(dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    for (name, section) in manual::site_sections() {
        std::fs::write(dir.join(name), section)?;
    }
    Ok(())
}

fn write_all(dir: &Path) -> std::io::Result<()> {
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
