//! The release file, which holds the default of `--act-as-release`. A package uses it because it
//! applies to any unit, wrapper or configuration file, where a flag or a variable would not.

use std::io::ErrorKind;
use std::path::Path;

use go_compat::os_error;
use logging::{Level, Record};

use crate::{Input, Origin, Settings, Value, table};

const DEFAULT_PATH: &str = "/etc/stele-migration/act-as-release";
/// The variable that names another path.
const PATH_VARIABLE: &str = "STELE_RELEASE_FILE";

/// Returns the path of the release file.
pub(crate) fn path(variables: &[(String, String)]) -> &str {
    let is_path = |(name, value): &&(String, String)| name == PATH_VARIABLE && !value.is_empty();
    let named = variables.iter().find(is_path);
    named.map_or(DEFAULT_PATH, |(_, value)| value)
}

/// Sets `--act-as-release` from the file at `path`, unless it has a value or there is no file.
/// Returns the record to log. A file without a usable value is an error, because a start without
/// the value can end the rollback.
pub(crate) fn apply(
    path: &str,
    input: &Input<'_>,
    settings: &mut Settings,
) -> Result<Option<Record>, String> {
    let name = table::ACT_AS_RELEASE.name;
    // A template that has no value for the option leaves it empty.
    if !settings.text(table::ACT_AS_RELEASE).is_empty() {
        return Ok(None);
    }
    let content = match (input.read_file)(path) {
        Ok(content) => content,
        Err(error) if error.kind() == ErrorKind::NotFound && !Path::new(path).is_symlink() => {
            return Ok(None);
        }
        Err(error) => {
            let cause = os_error(&error);
            return Err(format!(
                "open {path}: {cause}; make it readable, or set --{name}"
            ));
        }
    };
    let value = String::from_utf8_lossy(&content).trim().to_owned();
    // The start checks the number.
    if value != "auto" && !value.starts_with("3.") {
        return Err(format!(
            "{path} has no valid value for --{name}; write 'auto' into it, or remove it to finish the migration"
        ));
    }
    settings.put(name, Value::Text(value.clone()), Origin::ReleaseFile);
    let record = Record::new(Level::Info, "read the default of --act-as-release");
    Ok(Some(
        record.field("path", path.to_owned()).field("value", value),
    ))
}
