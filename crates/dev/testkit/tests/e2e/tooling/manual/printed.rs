//! Execution of the steps that a tool prints.

use super::shell::Shell;

/// Returns the commands of the steps that `etcdutl init` and `etcdutl cert` print.
pub fn printed_commands(output: &str) -> String {
    let lines = output.lines().filter_map(|line| line.strip_prefix("     "));
    lines.flat_map(|line| [line, "\n"]).collect()
}

impl Shell {
    /// Runs commands that must all succeed, and returns their output.
    #[track_caller]
    pub fn ok(&mut self, commands: &str) -> String {
        let trap = r#"trap 'echo "failed command: $BASH_COMMAND"' ERR"#;
        let output = self.run(&format!("{trap}\n{commands}\ntrap - ERR"));
        let has_failed = output.contains("failed command: ");
        assert!(!has_failed, "{commands}\n{output}\n{}", self.log_tails());
        output
    }
}
