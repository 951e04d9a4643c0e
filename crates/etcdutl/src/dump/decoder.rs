//! External decoder for the data of WAL entries (`--stream-decoder`).

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use crate::Error;
use crate::bolt::unhex;

/// A running decoder process. It reads one hex-encoded line per entry and writes one `STATUS|hex`
/// line for each.
pub struct Decoder {
    name: String,
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
}

impl Decoder {
    /// Starts the decoder process.
    pub fn start(name: &str) -> Result<Self, Error> {
        let mut child = Command::new(name)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| Error::Other(format!("{name}: {}", go_compat::os_error(&error))))?;
        let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(Error::Other(format!("{name}: no pipes")));
        };
        Ok(Self {
            name: name.to_owned(),
            child,
            stdin: Some(stdin),
            stdout: BufReader::new(stdout),
        })
    }

    /// Sends the data of an entry to the decoder. Returns the status and the decoded text.
    pub fn decode(&mut self, data: &[u8]) -> Result<(String, String), Error> {
        if let Some(stdin) = &mut self.stdin {
            writeln!(stdin, "{}", go_compat::hex_bytes(data))?;
            stdin.flush()?;
        }
        let mut line = String::new();
        if self.stdout.read_line(&mut line)? == 0 {
            return Err(Error::Other(format!(
                "{} exited before all entries were decoded",
                self.name
            )));
        }
        let line = line.trim_end();
        let malformed_status = "decoder output format is not right, print output anyway";
        let (status, digits) = line.split_once('|').unwrap_or((malformed_status, line));
        let text = unhex(digits).map_or_else(|_| digits.to_owned(), |text| cli::text(&text));
        Ok((status.to_owned(), text))
    }
}

impl Drop for Decoder {
    fn drop(&mut self) {
        // Closing its standard input makes the decoder exit.
        drop(self.stdin.take());
        let _ = self.child.wait();
    }
}
