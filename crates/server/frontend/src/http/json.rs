//! JSON output helpers that match Go's encoder.

use go_compat::Escape;

/// Appends a quoted string.
pub fn string(out: &mut String, text: &str) {
    go_compat::push_json_string(out, text, Escape::Html);
}

/// Appends the name of an object's next field.
pub fn field(out: &mut String, name: &str) {
    item(out);
    string(out, name);
    out.push(':');
}

/// Appends a comma, except before the first item of an object or array.
pub fn item(out: &mut String) {
    if !out.ends_with(['{', '[']) {
        out.push(',');
    }
}
