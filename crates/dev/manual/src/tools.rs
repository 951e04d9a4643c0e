//! Manual pages and completions of the tools.

use cli::{Program, completion_script};

/// Returns the file names and contents of the man pages and completion scripts for `etcdctl` and
/// `etcdutl`.
pub fn tools() -> Vec<(String, String)> {
    let tools: [(&str, Program); 2] = [
        ("etcdctl", etcdctl::program()),
        ("etcdutl", etcdutl::program()),
    ];
    let mut files = Vec::new();
    for (name, program) in tools {
        files.push((format!("{name}.1"), program.manual()));
        for (file, shell) in [
            (format!("{name}.bash"), "bash"),
            (format!("_{name}"), "zsh"),
            (format!("{name}.fish"), "fish"),
        ] {
            files.push((file, completion_script(name, shell)));
        }
    }
    files
}
