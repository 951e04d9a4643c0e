//! Options from a configuration file.

use go_compat::{os_error, parse_long_duration};
use logging::{Level, Record};
use serde_json::{Map, Number, Value as Json};

use crate::removed::Occurrence;
use crate::yaml_value::YamlValue;
use crate::{
    Flag, Kind, Origin, Section, Settings, Value, protection, removed_options, table, unknown_keys,
};

/// An error in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FileError {
    /// Logged as the startup error.
    Invalid(String),
    /// etcd prints this to standard error and exits with code 1.
    Plain(String),
    /// etcd panics with this, exit code 2.
    Panic(String),
}

/// Keys that etcd decodes through a separate Go struct, whose name appears in error messages.
const URL_KEYS: [&str; 8] = [
    "listen-peer-urls",
    "listen-client-urls",
    "listen-client-http-urls",
    "initial-advertise-peer-urls",
    "advertise-client-urls",
    "cors",
    "host-whitelist",
    "feature-gates",
];

/// The order in which etcd parses the URL lists.
const URL_ORDER: [&str; 7] = [
    "listen-peer-urls",
    "listen-client-urls",
    "listen-client-http-urls",
    "initial-advertise-peer-urls",
    "advertise-client-urls",
    "listen-metrics-urls",
    "cors",
];

/// The file's sections, with the Go types that error messages name.
const SECTIONS: [(&[&str], &str); 7] = [
    (&["client-transport-security"], "embed.securityConfig"),
    (&["peer-transport-security"], "embed.securityConfig"),
    (&["socket-options"], "transport.SocketOpts"),
    (&["discovery-config"], "v3discovery.DiscoveryConfig"),
    (&["discovery-config", "client"], "clientv3.ConfigSpec"),
    (
        &["discovery-config", "client", "secure"],
        "clientv3.SecureConfig",
    ),
    (
        &["discovery-config", "client", "auth"],
        "clientv3.AuthConfig",
    ),
];

/// Applies a YAML or JSON configuration file. `content` is the result of reading `path`. Returns
/// the removed options that the file sets, and adds warnings about unknown keys to `records`.
pub(crate) fn apply(
    path: &str,
    content: std::io::Result<Vec<u8>>,
    settings: &mut Settings,
    records: &mut Vec<Record>,
) -> Result<Vec<Occurrence>, FileError> {
    let content =
        content.map_err(|e| FileError::Invalid(format!("open {path}: {}", os_error(&e))))?;
    let mut root = match parse_yaml(&content, records).map_err(FileError::Invalid)? {
        Json::Null => return Ok(Vec::new()),
        Json::Object(root) => root,
        other => {
            let into = "Go value of type embed.configYAML";
            return Err(FileError::Invalid(wrong_type(&kind_name(&other), into)));
        }
    };
    for (path, go_type) in SECTIONS {
        match lookup(&root, path) {
            None | Some(Json::Null | Json::Object(_)) => {}
            Some(other) => {
                let into = format!("{} of type {go_type}", go_field(path));
                return Err(FileError::Invalid(wrong_type(&kind_name(other), &into)));
            }
        }
    }
    quote_integer_retention(&mut root);
    normalize_own_options(&mut root)?;
    let removed = find_removed(&root);
    let mut found = find_values(&root);
    found.retain(|(flag, ..)| removed.iter().all(|one| one.option.name != flag.name));
    for (flag, path, json) in &found {
        if let Err(text) = check_type(flag.kind, path, json) {
            return Err(FileError::Invalid(text));
        }
    }
    store(&found, settings)?;
    records.extend(unknown_keys::warnings(&root));
    Ok(removed)
}

/// Turns an integer `auto-compaction-retention` into a string. 3.2 requires the former, and later
/// releases the latter.
fn quote_integer_retention(root: &mut Map<String, Json>) {
    for (key, value) in root {
        if key.eq_ignore_ascii_case("auto-compaction-retention") && value.is_i64() {
            *value = Json::String(value.to_string());
        }
    }
}

/// Lets a file give the options that etcd lacks as their flags take them.
fn normalize_own_options(root: &mut Map<String, Json>) -> Result<(), FileError> {
    for (key, value) in root {
        let flag = table::find(&key.to_ascii_lowercase());
        let Some(flag) = flag.filter(|flag| flag.section == Section::Own) else {
            continue;
        };
        let invalid = |cause| FileError::Invalid(format!("invalid value for {key}: {cause}"));
        *value = match (flag.kind, &*value) {
            (Kind::Duration, Json::String(text)) => {
                parse_long_duration(text).map_err(invalid)?.into()
            }
            (Kind::Unsigned, Json::String(text)) => match crate::units::size(flag, text) {
                Some(size) => size.map_err(invalid)?.into(),
                None => continue,
            },
            (Kind::Duration, Json::Number(number)) if signed(value) != Some(0) => {
                return Err(invalid(format!("{number} needs a unit")));
            }
            (Kind::TextList | Kind::TextSet, Json::String(text)) => text.split(',').collect(),
            (_, Json::Number(release)) if flag.name == table::ACT_AS_RELEASE.name => {
                release.to_string().into()
            }
            (_, Json::Null) if protection::is_protecting(flag.name) => {
                let problem = format!("{key} has no value; set one, or remove the key");
                return Err(FileError::Invalid(problem));
            }
            _ => continue,
        };
    }
    Ok(())
}

/// Returns the removed options in the file, with their values in command-line syntax.
fn find_removed(root: &Map<String, Json>) -> Vec<Occurrence> {
    fn as_text(json: &Json) -> String {
        match json {
            Json::String(text) => text.clone(),
            Json::Array(items) => items.iter().map(as_text).collect::<Vec<_>>().join(","),
            other => other.to_string(),
        }
    }
    let occurrences = removed_options().iter().filter_map(|option| {
        let json = lookup(root, &option.file_path()).filter(|json| !json.is_null())?;
        let text = match json {
            Json::Number(nanos) if option.kind() == Kind::Duration => format!("{nanos}ns"),
            other => as_text(other),
        };
        option.covers(&text).then_some(Occurrence {
            option,
            text,
            origin: Origin::File,
        })
    });
    occurrences.collect()
}

type Found<'a> = Vec<(&'static Flag, Vec<&'static str>, &'a Json)>;

/// Returns the file's values for known options, sorted by key. Unknown keys and nulls are ignored,
/// as in etcd.
fn find_values(root: &Map<String, Json>) -> Found<'_> {
    let mut found: Found<'_> = table::flags()
        .filter_map(|flag| {
            let path = flag.file_path()?;
            let json = lookup(root, &path).filter(|json| !json.is_null())?;
            Some((flag, path, json))
        })
        .collect();
    found.sort_by(|(_, a, _), (_, b, _)| a.cmp(b));
    found
}

fn store(found: &Found<'_>, settings: &mut Settings) -> Result<(), FileError> {
    let (first, mut rest): (Found<'_>, Found<'_>) = found
        .iter()
        .cloned()
        .partition(|(f, ..)| !URL_ORDER.contains(&f.name));
    rest.sort_by_key(|(f, ..)| URL_ORDER.iter().position(|name| *name == f.name));
    // Match etcd's error order: feature gates first, URLs last.
    for (flag, _, json) in first.iter().chain(&rest) {
        // In a file, an empty string leaves a list at its default.
        let is_list = matches!(flag.kind, Kind::Urls | Kind::Origins | Kind::Gates)
            || flag.name == table::HOST_WHITELIST.name;
        if is_list && json.as_str().is_some_and(str::is_empty) {
            continue;
        }
        let value = convert(flag, json, settings.value(flag.name));
        let value = value.map_err(|cause| match flag.kind {
            Kind::Origins => {
                FileError::Panic(format!("panic: new UniqueURLs should never fail: {cause}"))
            }
            Kind::Urls => {
                // The wrong name is etcd's.
                let name = match flag.name {
                    "advertise-client-urls" => "advertise-peer-urls",
                    name => name,
                };
                FileError::Plain(format!("unexpected error setting up {name}: {cause}"))
            }
            _ => FileError::Invalid(cause),
        })?;
        settings.put(flag.name, value, Origin::File);
    }
    Ok(())
}

/// Parses YAML, which includes JSON, with the rules of etcd's library: the last duplicate key wins,
/// `yes` and `on` are booleans, numbers with a leading 0 are octal, and only the first document is
/// read. Adds a warning to `records` if a later one has content.
fn parse_yaml(content: &[u8], records: &mut Vec<Record>) -> Result<Json, String> {
    // The YAML library would replace invalid bytes, and a changed path can name an empty directory.
    let (text, _, is_invalid) = encoding_rs::UTF_8.decode(content);
    if is_invalid {
        let valid = text
            .chars()
            .take_while(|c| *c != char::REPLACEMENT_CHARACTER);
        let line = valid.filter(|c| *c == '\n').count() + 1;
        return Err(format!(
            "error converting YAML to JSON: yaml: line {line}: the file is neither UTF-8 nor UTF-16 with a byte-order mark"
        ));
    }
    let mut content = text.as_bytes();
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        duplicate_keys: serde_saphyr::options::DuplicateKeyPolicy::LastWins,
        skip_null_documents: false,
    };
    let mut documents = serde_saphyr::read_with_options(&mut content, options);
    let first = documents.next().transpose().map_err(|e| yaml_error(&e))?;
    let ignored = documents.find(|later| !matches!(later, Ok(YamlValue(Json::Null))));
    // A line with too little indentation also ends a document, but begins no other.
    if let Some(Err(error)) = &ignored
        && error.to_string().contains("expected <document start>")
    {
        return Err(yaml_error(error));
    }
    if ignored.is_some() {
        let message = "ignored keys after the first document in the configuration file";
        records.push(Record::new(Level::Warn, message));
    }
    Ok(first.map_or(Json::Null, |YamlValue(json)| json))
}

fn yaml_error(error: &serde_saphyr::Error) -> String {
    let text = error.to_string();
    let line = text.lines().next().unwrap_or_default();
    let line = line.strip_prefix("error: ").unwrap_or(line);
    format!("error converting YAML to JSON: yaml: {line}")
}

/// Returns the value at a key path. Keys are case-insensitive.
fn lookup<'a>(root: &'a Map<String, Json>, path: &[&str]) -> Option<&'a Json> {
    let (key, rest) = path.split_first()?;
    let value = root.get(*key).or_else(|| {
        root.iter()
            .find(|(k, _)| k.eq_ignore_ascii_case(key))
            .map(|(_, v)| v)
    })?;
    if rest.is_empty() {
        Some(value)
    } else {
        lookup(value.as_object()?, rest)
    }
}

fn convert(flag: &Flag, json: &Json, current: &Value) -> Result<Value, String> {
    let text = || json.as_str().unwrap_or_default();
    Ok(match flag.kind {
        Kind::Bool => Value::Bool(json.as_bool().unwrap_or_default()),
        Kind::Unsigned | Kind::Unsigned32 => Value::Unsigned(unsigned(json).unwrap_or_default()),
        Kind::Signed => Value::Signed(signed(json).unwrap_or_default()),
        Kind::Duration => Value::Duration(signed(json).unwrap_or_default()),
        Kind::TextSet | Kind::TextList if json.is_array() => {
            let items = json.as_array().into_iter().flatten();
            Value::Texts(
                items
                    .map(|i| i.as_str().unwrap_or_default().to_owned())
                    .collect(),
            )
        }
        // Accept any value here; it is validated later.
        Kind::Choice(_) | Kind::VerboseChoice(_) => Value::Text(text().to_owned()),
        kind => kind.parse(text(), current)?,
    })
}

/// Returns the Go type of an option's value.
fn go_type(kind: Kind, path: &[&str]) -> &'static str {
    match kind {
        Kind::Bool => "bool",
        Kind::Unsigned if path[0].starts_with("snapshot-c") => "uint64",
        Kind::Unsigned => "uint",
        Kind::Unsigned32 => "uint32",
        Kind::Signed if path[0] == "quota-backend-bytes" => "int64",
        Kind::Signed => "int",
        Kind::Duration => "time.Duration",
        Kind::TextSet if path[0] == "host-whitelist" => "string",
        Kind::TextSet | Kind::TextList => "[]string",
        Kind::VerboseChoice(_) => "config.V2DeprecationEnum",
        _ => "string",
    }
}

fn check_type(kind: Kind, path: &[&str], json: &Json) -> Result<(), String> {
    let go_type = go_type(kind, path);
    let into = |go_type: &str| format!("{} of type {go_type}", go_field(path));
    let fits = match go_type {
        "bool" => json.is_boolean(),
        "uint" | "uint64" => unsigned(json).is_some(),
        "uint32" => unsigned(json).is_some_and(|n| u32::try_from(n).is_ok()),
        "int" | "int64" | "time.Duration" => signed(json).is_some(),
        "[]string" => match json.as_array() {
            Some(items) => {
                let wrong = items
                    .iter()
                    .find(|item| !item.is_string() && !item.is_null());
                return wrong.map_or(Ok(()), |item| {
                    Err(wrong_type(&kind_name(item), &into("string")))
                });
            }
            None => false,
        },
        _ => json.is_string(),
    };
    if fits {
        return Ok(());
    }
    let numeric = !matches!(
        go_type,
        "bool" | "string" | "[]string" | "config.V2DeprecationEnum"
    );
    let what = match json {
        Json::Number(number) if numeric => format!("number {}", number_text(number)),
        other => kind_name(other),
    };
    Err(wrong_type(&what, &into(go_type)))
}

/// Returns Go's name for the location of a key: the containing struct and the path.
fn go_field(path: &[&str]) -> String {
    let owner = match path {
        [one] if URL_KEYS.contains(one) || one.ends_with("-transport-security") => {
            "configYAML.configJSON"
        }
        [_] => "configYAML.Config",
        ["socket-options", ..] => "SocketOpts.Config",
        ["discovery-config", "client", "secure", _] => "SecureConfig.Config",
        ["discovery-config", "client", "auth", _] => "AuthConfig.Config",
        ["discovery-config", "client", _] => "ConfigSpec.Config",
        ["discovery-config", ..] => "DiscoveryConfig.Config",
        _ => "securityConfig.configJSON",
    };
    format!("Go struct field {owner}.{}", path.join("."))
}

fn wrong_type(what: &str, into: &str) -> String {
    format!(
        "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {what} into {into}"
    )
}

fn kind_name(json: &Json) -> String {
    let name = match json {
        Json::Null => "null",
        Json::Bool(_) => "bool",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    };
    name.to_owned()
}

/// Accepts integers that are written with a zero fraction or an exponent.
fn integral(json: &Json) -> Option<f64> {
    let number = json.as_f64().or_else(|| false_octal(json.as_str()?));
    number.filter(|f| f.fract() == 0.0 && f.abs() < 1e15)
}

/// Reads a number such as `08`, which is decimal for etcd and a string for the YAML library.
fn false_octal(text: &str) -> Option<f64> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_decimal =
        digits.bytes().all(|byte| byte.is_ascii_digit()) && digits.contains(['8', '9']);
    (digits.starts_with('0') && is_decimal).then(|| text.parse().ok())?
}

fn unsigned(json: &Json) -> Option<u64> {
    json.as_u64()
        .or_else(|| integral(json).filter(|f| *f >= 0.0).map(|f| f as u64))
}

fn signed(json: &Json) -> Option<i64> {
    json.as_i64().or_else(|| integral(json).map(|f| f as i64))
}

fn number_text(number: &Number) -> String {
    match number.as_f64() {
        Some(f) if !number.is_u64() && !number.is_i64() && f.fract() == 0.0 => format!("{f:.0}"),
        _ => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Settings, FileError> {
        let mut settings = Settings::defaults();
        apply(
            "/c",
            Ok(text.as_bytes().to_vec()),
            &mut settings,
            &mut Vec::new(),
        )
        .map(|_| settings)
    }

    #[test]
    fn sections_lists_and_numbers() {
        let settings = read(concat!(
            "name: m1\n",
            "NAME: m1\n",
            "max-wals: 1e3\n",
            "grpc-keepalive-interval: 600000000000\n",
            "client-transport-security:\n  cert-file: /c\n  client-cert-auth: yes\n  allowed-cn: [a, b]\n",
            "peer-transport-security: {allowed-cn: [x]}\n",
            "listen-client-urls: http://b:1,http://a:1\n",
            "log-outputs: [stderr, /x]\n",
            "discovery-config: {client: {endpoints: [e], auth: {username: u}}}\n",
            "socket-options: {reuse-port: true}\n",
            "unknown: {x: 1}\nexperimental-foo: true\nwal-dir:\n",
            "name: m2\n",
        ))
        .unwrap();
        assert_eq!(settings.text(table::NAME), "m2");
        assert_eq!(settings.origin("name"), Origin::File);
        assert_eq!(settings.unsigned(table::MAX_WALS), 1000);
        assert_eq!(
            settings.nanos(table::GRPC_KEEPALIVE_INTERVAL),
            600_000_000_000
        );
        assert_eq!(settings.text(table::CERT_FILE), "/c");
        assert!(settings.flag(table::CLIENT_CERT_AUTH) && settings.flag(table::SOCKET_REUSE_PORT));
        assert_eq!(settings.texts(table::CLIENT_CERT_ALLOWED_CN), ["a", "b"]);
        assert_eq!(settings.texts(table::PEER_CERT_ALLOWED_CN), ["x"]);
        assert_eq!(settings.urls(table::LISTEN_CLIENT_URLS).len(), 2);
        assert_eq!(settings.texts(table::LOG_OUTPUTS), ["stderr", "/x"]);
        assert_eq!(settings.texts(table::DISCOVERY_ENDPOINTS), ["e"]);
        assert_eq!(settings.text(table::DISCOVERY_USER), "u");
        assert!(!settings.is_set("wal-dir"));
    }

    #[test]
    fn json_is_yaml() {
        let settings = read(r#"{"name": "m", "election-timeout": 2000}"#).unwrap();
        assert_eq!(settings.unsigned(table::ELECTION_TIMEOUT), 2000);
        assert!(read("").is_ok() && read("\n\n").is_ok());
    }

    #[test]
    fn reads_only_the_first_document() {
        for text in [
            "name: m1\n---\n",
            "---\nname: m1\n--- # more\nname: m2\n",
            "%YAML 1.1\n# mine\n---\nname: m1\n...\nname: [\n",
            "name: m1\r\n---\r\n# end\r\n",
            "--- {name: m1}\n---",
        ] {
            assert_eq!(read(text).unwrap().text(table::NAME), "m1", "{text:?}");
        }
        assert!(read("  name: m1\ndata-dir: /x\n").is_err());
        assert!(!read("---\n---\nname: m2\n").unwrap().is_set("name"));
        assert_eq!(read("name: ---x").unwrap().text(table::NAME), "---x");
    }

    #[test]
    fn warns_about_keys_after_the_first_document() {
        for (text, warnings) in [
            ("---\nname: a\n--- # end\n\n...\n", 0),
            ("name: a\n---\nmax-wals: 1\nname: b\n", 1),
            ("---\n--- {name: a}", 1),
        ] {
            let mut records = Vec::new();
            parse_yaml(text.as_bytes(), &mut records).unwrap();
            assert_eq!(records.len(), warnings, "{text:?}");
        }
    }

    #[test]
    fn numbers_that_begin_with_zero_are_octal() {
        let settings = read("snapshot-count: 010000\nmax-wals: 0o17\n").unwrap();
        assert_eq!(settings.unsigned(table::SNAPSHOT_COUNT), 4096);
        assert_eq!(settings.unsigned(table::MAX_WALS), 15);
    }

    #[test]
    fn rejects_invalid_encoding_with_line_number() {
        let mut settings = Settings::defaults();
        let file = b"max-wals: 3\nname: M\xFCnchen\n".to_vec();
        let error = apply("/c", Ok(file), &mut settings, &mut Vec::new()).unwrap_err();
        assert!(
            matches!(&error, FileError::Invalid(text) if text.contains("yaml: line 2: ")),
            "{error:?}"
        );
    }

    #[test]
    fn error_names_missing_file() {
        let missing = std::io::Error::from_raw_os_error(2);
        let error = apply(
            "/x",
            Err(missing),
            &mut Settings::defaults(),
            &mut Vec::new(),
        )
        .unwrap_err();
        assert_eq!(
            error,
            FileError::Invalid("open /x: no such file or directory".to_owned())
        );
    }
}
