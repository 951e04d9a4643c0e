//! `dump metrics`: lists a server's metric families without their values.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::Error;

/// Timeout for connecting and for each read.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// Size limit for the input, far above any real server's metrics.
const MAX_INPUT_BYTES: u64 = 256 << 20;

/// Reads the text of `/metrics` from `http://host:port[/path]`, a file, or standard input (`-`).
pub fn read(from: &str) -> Result<String, Error> {
    let mut text = String::new();
    let Some(address) = from.strip_prefix("http://") else {
        if from.starts_with("https://") {
            return Err(Error::Other(
                "https is not supported: fetch the metrics with curl and pipe them to 'etcdutl dump metrics -'".to_owned(),
            ));
        }
        if from == "-" {
            std::io::stdin()
                .take(MAX_INPUT_BYTES)
                .read_to_string(&mut text)?;
        } else {
            let path = std::path::Path::new(from);
            let file = std::fs::File::open(path).map_err(Error::file("open", path))?;
            file.take(MAX_INPUT_BYTES).read_to_string(&mut text)?;
        }
        return Ok(text);
    };
    let (host, path) = address.split_once('/').unwrap_or((address, "metrics"));
    let path = if path.is_empty() { "metrics" } else { path };
    let mut stream = connect(host)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    // With HTTP/1.0, the response is not chunked and ends at EOF.
    write!(
        stream,
        "GET /{path} HTTP/1.0\r\nHost: {host}\r\nConnection: close\r\n\r\n"
    )?;
    let mut response = BufReader::new(stream.take(MAX_INPUT_BYTES));
    let mut line = String::new();
    response.read_line(&mut line)?;
    if line.split(' ').nth(1) != Some("200") {
        return Err(Error::Other(format!("{from} returned {}", line.trim_end())));
    }
    while !line.trim_end().is_empty() {
        line.clear();
        response.read_line(&mut line)?;
    }
    response.read_to_string(&mut text)?;
    Ok(text)
}

/// Prints the name, help and type of every metric family, sorted by name.
pub fn show(text: &str, out: &mut dyn Write) -> Result<(), Error> {
    let mut families: BTreeMap<&str, (&str, &str)> = BTreeMap::new();
    for line in text.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|l| l.split_once(' ')) {
            families.entry(name).or_default().1 = help;
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' '))
        {
            families.entry(name).or_default().0 = kind;
        }
    }
    for (name, (kind, help)) in families {
        writeln!(
            out,
            "# name: {}\n# description: {}\n# type: {}\n",
            go_compat::quote(name),
            go_compat::quote(help),
            go_compat::quote(kind)
        )?;
    }
    Ok(())
}

/// Tries every address of `host:port` in turn.
fn connect(host: &str) -> Result<TcpStream, Error> {
    let mut failure = Error::Other(format!("{host} has no address"));
    for address in host.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, IO_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

#[cfg(test)]
mod tests {
    use super::show;

    #[test]
    fn families_are_listed_by_name_without_values() {
        let text = "# HELP b Second.\n# TYPE b gauge\nb 5\n# HELP a First.\n# TYPE a counter\na{x=\"1\"} 5\n";
        let mut out = Vec::new();
        show(text, &mut out).unwrap();
        let want = "# name: \"a\"\n# description: \"First.\"\n# type: \"counter\"\n\n\
                    # name: \"b\"\n# description: \"Second.\"\n# type: \"gauge\"\n\n";
        assert_eq!(String::from_utf8(out).unwrap(), want);
    }
}
