//! The hints for ordinary mistakes, selected by the texts of their errors.

/// The most endpoints that get a hint.
pub const MAX_HINTS: usize = 3;

const ENDPOINT_FORM: &str =
    "is not an endpoint. Write host:port, or a URL such as https://10.0.0.1:2379.";
const CLIENT_CERTIFICATE: &str =
    "requires a client certificate from a CA that it trusts. Pass one with --cert and --key.";

/// Fragments of connection errors in lower case, each with the hint that follows the address. The
/// first match applies.
const CONNECTION_HINTS: [(&str, &str); 14] = [
    (
        "connection refused",
        "refuses connections, so no server listens there. Start the member, or set --endpoints.",
    ),
    (
        "no such file",
        "does not exist, so no server listens there. Start the member, or set --endpoints.",
    ),
    (
        "no such host",
        "has a host name that does not resolve. Check --endpoints.",
    ),
    ("missing port", ENDPOINT_FORM),
    ("missing address", ENDPOINT_FORM),
    ("too many colons", ENDPOINT_FORM),
    ("unknown port", ENDPOINT_FORM),
    (
        "signed by unknown authority",
        "has a certificate from an unknown CA. Pass that CA's file with --cacert.",
    ),
    (
        "x509: ",
        "has a certificate that cannot be verified. Use a host name or address that it lists, and \
         check its dates.",
    ),
    ("certificaterequired", CLIENT_CERTIFICATE),
    ("badcertificate", CLIENT_CERTIFICATE),
    ("unknownca", CLIENT_CERTIFICATE),
    (
        "alert: ",
        "has rejected the TLS connection. Check --cert and --key; its log has the reason.",
    ),
    (
        "handshake failed",
        "does not complete a TLS handshake. If it serves plain HTTP, write http:// in --endpoints.",
    ),
];

/// A server that closes the connection does not say why, and its TLS alert can get lost.
const CLOSED_TLS: &str = "closes the connection after the TLS handshake. A member does that while it \
                          waits to join or to set up authentication; its log says why. If it requires a \
                          client certificate, pass one with --cert and --key. Also check that this is \
                          its client port, not its peer port.";
const CLOSED_PLAIN: &str = "does not respond in gRPC. That is normal while a member waits to join or \
                            to set up authentication; its log says why. If it serves TLS, write \
                            https:// in --endpoints and pass --cacert. Also check that this is its \
                            client port, not its peer port.";

const MEMBER_ID: &str = "Hint: this command takes a member's ID or name, as `etcdctl member list` \
                         shows them. A member has no name until it has started.";

/// Fragments of a command's error, each with its hint.
const ARGUMENT_HINTS: [(&str, &str); 5] = [
    ("bad member ID", MEMBER_ID),
    ("strconv.ParseUint", MEMBER_ID),
    ("member not found", MEMBER_ID),
    (
        "bad leader transferee",
        "Hint: this command takes a voter's ID or name, as `etcdctl member list` shows them.",
    ),
    (
        "bad lease ID",
        "Hint: a lease has no name. Pass the hexadecimal ID that `etcdctl lease list` prints.",
    ),
];

/// Returns the hint for an endpoint to which the connection failed with `error`.
pub fn for_connection(address: &str, error: &str, uses_tls: bool) -> Option<String> {
    let error = error.to_lowercase();
    let closed = ("preface", if uses_tls { CLOSED_TLS } else { CLOSED_PLAIN });
    let mut hints = CONNECTION_HINTS.iter().chain([&closed]);
    let (_, hint) = hints.find(|(fragment, _)| error.contains(fragment))?;
    Some(format!("Hint: {address} {hint}"))
}

/// Returns the hint for an endpoint to which the connection neither succeeded nor failed.
pub fn for_silence(address: &str) -> String {
    format!(
        "Hint: {address} does not respond. Its host may be unreachable, or the member started without \
         a leader and is silent until a quorum is back; its log says which."
    )
}

/// Returns the hint for an error about an argument.
pub fn for_argument(error: &str) -> Option<&'static str> {
    let mut hints = ARGUMENT_HINTS.iter();
    hints
        .find(|(fragment, _)| error.contains(fragment))
        .map(|(_, hint)| *hint)
}

#[cfg(test)]
mod tests {
    use super::for_connection;

    #[test]
    fn a_closed_connection_may_be_that_of_a_member_that_waits_to_join() {
        for (cause, uses_tls) in [
            (
                "peer closed connection without sending TLS close_notify",
                true,
            ),
            ("connection reset by peer", true),
            ("EOF", false),
        ] {
            let error = format!("error reading server preface: {cause}");
            let hint = for_connection("m1:2379", &error, uses_tls).unwrap();
            assert!(hint.contains("waits to join"), "{hint}");
        }
    }
}
