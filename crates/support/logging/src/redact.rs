//! Redaction of secrets in logged settings.

/// The placeholder for a value that may be a secret.
pub const REDACTED: &str = "[redacted]";

/// Formats `NAME=value` for an unknown environment variable, which may hold a password under any
/// name. Only values that cannot be secrets are shown: empty ones, single digits and booleans.
pub fn redact_variable(name: &str, value: &str) -> String {
    let is_digit = matches!(value.as_bytes(), [b'0'..=b'9']);
    let is_harmless = is_digit || matches!(value, "" | "true" | "false");
    format!("{name}={}", if is_harmless { value } else { REDACTED })
}

/// Hides the password of `name[:password]`.
pub fn redact_login(login: &str) -> String {
    match login.split_once(':') {
        Some((name, _)) => format!("{name}:{REDACTED}"),
        None => login.to_owned(),
    }
}
