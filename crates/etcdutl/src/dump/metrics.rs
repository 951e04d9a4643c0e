//! `dump metrics`: lists a server's metric families without their values.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::Error;

/// Timeout for connecting to each address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the whole response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Size limit for the input, far above any real server's metrics.
const MAX_INPUT_BYTES: u64 = 256 << 20;

/// Reads the text of `/metrics` from `http://host:port[/path]`, a file, or standard input (`-`).
pub fn read(from: &str) -> Result<String, Error> {
    if let Some(address) = from.strip_prefix("http://") {
        let response = fetch(address)?;
        return match response.status {
            200 => Ok(response.body),
            0 => Err(Error::Other(format!("{from} does not serve HTTP"))),
            status => Err(Error::Other(format!("{from} returned status {status}"))),
        };
    }
    if from.starts_with("https://") {
        return Err(Error::Other(
            "https is not supported: fetch the metrics with curl and pipe them to 'etcdutl dump metrics -'".to_owned(),
        ));
    }
    let input: Box<dyn Read> = if from == "-" {
        Box::new(std::io::stdin())
    } else {
        let path = std::path::Path::new(from);
        Box::new(std::fs::File::open(path).map_err(Error::file("open", path))?)
    };
    Ok(std::io::read_to_string(input.take(MAX_INPUT_BYTES))?)
}

/// Sends a GET request to `host:port[/path]`.
fn fetch(address: &str) -> Result<http_get::Response, Error> {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let path = format!("/{}", if path.is_empty() { "metrics" } else { path });
    let stream = connect(host)?;
    stream.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let stream = tokio::net::TcpStream::from_std(stream)?;
        let request = http_get::get(stream, host, &path, MAX_INPUT_BYTES as usize);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, request).await;
        response
            .map_err(std::io::Error::from)?
            .map_err(Error::Other)
    })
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
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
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
