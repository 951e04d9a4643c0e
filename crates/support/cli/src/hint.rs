//! Hints for the mistakes that all programs share. They are shown only on a terminal, after the
//! error, because scripts match the texts of etcd's errors.

const URL_FORM: &str = "Hint: a URL needs a scheme, a host and a port, as in http://10.0.0.1:2380.";

/// Fragments of errors, each with its hint.
const HINTS: [(&str, &str); 5] = [
    (
        "bind: address already in use",
        "Hint: another process listens on that address, perhaps an etcd that is still running. \
         Find it with `ss -ltnp` and stop it, or listen on another port.",
    ),
    ("URL scheme must be http", URL_FORM),
    ("first path segment in URL cannot contain colon", URL_FORM),
    ("missing protocol scheme", URL_FORM),
    ("URL address does not have the form", URL_FORM),
];

/// Returns the line that explains `error`, if it comes from an ordinary mistake.
pub fn hint_for(error: &str) -> Option<&'static str> {
    let found = HINTS.iter().find(|(fragment, _)| error.contains(fragment));
    found.map(|(_, hint)| *hint)
}
