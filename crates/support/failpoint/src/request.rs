//! Minimal HTTP/1.1 request parser for the control endpoint.

use std::io::{self, BufRead, Read, Write};

/// Maximum size of a request.
const MAX_REQUEST_BYTES: u64 = 64 << 10;

/// An HTTP request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub method: String,
    pub target: String,
    pub body: String,
}

fn malformed() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

impl Request {
    /// Reads one request. A `100 Continue` is written to `output` if the client expects one.
    pub fn read(input: impl BufRead, output: &mut impl Write) -> io::Result<Self> {
        let mut input = input.take(MAX_REQUEST_BYTES);
        let first = line(&mut input)?;
        let mut words = first.split(' ');
        let (Some(method), Some(target)) = (words.next(), words.next()) else {
            return Err(malformed());
        };
        let mut length = 0;
        let mut chunked = false;
        loop {
            let header = line(&mut input)?;
            if header.is_empty() {
                break;
            }
            let (name, value) = header.split_once(':').ok_or_else(malformed)?;
            let value = value.trim();
            match name.to_ascii_lowercase().as_str() {
                "content-length" => length = value.parse().map_err(|_| malformed())?,
                "transfer-encoding" => chunked = value.eq_ignore_ascii_case("chunked"),
                "expect" => output.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?,
                _ => {}
            }
        }
        let body = if chunked {
            chunks(&mut input)?
        } else {
            exactly(&mut input, length)?
        };
        Ok(Self {
            method: method.to_owned(),
            target: target.to_owned(),
            body: String::from_utf8(body).map_err(|_| malformed())?,
        })
    }
}

/// Reads the next line, without its terminator.
fn line(input: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    let text = line.strip_suffix('\n').ok_or_else(malformed)?;
    Ok(text.strip_suffix('\r').unwrap_or(text).to_owned())
}

fn exactly(input: &mut impl Read, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(length).read_to_end(&mut bytes)?;
    if bytes.len() as u64 == length {
        Ok(bytes)
    } else {
        Err(malformed())
    }
}

fn chunks(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let size = line(input)?;
        let size = size.split(';').next().unwrap_or_default().trim();
        let size = u64::from_str_radix(size, 16).map_err(|_| malformed())?;
        if size == 0 {
            // Skip the trailers.
            while !line(input)?.is_empty() {}
            return Ok(body);
        }
        body.extend(exactly(input, size)?);
        line(input)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &str) -> Option<(Request, String)> {
        let mut output = Vec::new();
        let request = Request::read(bytes.as_bytes(), &mut output).ok()?;
        Some((request, String::from_utf8(output).unwrap()))
    }

    #[test]
    fn reads_sized_and_chunked_bodies() {
        for (headers, body) in [
            ("Content-Length: 5", "panic and more"),
            ("content-length:5\r\nHost: x", "panic"),
            (
                "Transfer-Encoding: chunked",
                "3\r\npan\r\n2;x=y\r\nic\r\n0\r\n\r\n",
            ),
        ] {
            let text = format!("PUT /name HTTP/1.1\r\n{headers}\r\n\r\n{body}");
            let (request, output) = read(&text).unwrap();
            assert_eq!(
                (&*request.method, &*request.target, &*request.body, &*output),
                ("PUT", "/name", "panic", "")
            );
        }
        let (_, output) = read("PUT / HTTP/1.1\r\nExpect: 100-continue\r\n\r\n").unwrap();
        assert_eq!(output, "HTTP/1.1 100 Continue\r\n\r\n");
    }

    #[test]
    fn rejects_malformed_requests() {
        let endless = "x".repeat(1 << 20);
        let long = format!("PUT / HTTP/1.1\r\nContent-Length: 99999999\r\n\r\n{endless}");
        for text in [
            "",
            "GET\r\n\r\n",
            "GET / HTTP/1.1",
            "GET / HTTP/1.1\r\nno header\r\n\r\n",
            "PUT / HTTP/1.1\r\nContent-Length: x\r\n\r\n",
            "PUT / HTTP/1.1\r\nContent-Length: 9\r\n\r\nshort",
            "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
            &endless,
            &long,
        ] {
            assert!(read(text).is_none(), "{}", text.len());
        }
    }
}
