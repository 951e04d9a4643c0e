//! The parser, which rejects whatever a cluster would reject halfway through a file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use api::authpb::{Permission, permission::Type};
use auth::MAX_PASSWORD_BYTES;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::Deserialize;
use serde_saphyr::{Spanned, UserMessageFormatter};

use crate::{Accounts, Login, ROOT, SEEDING_USER, User, ZERO_KEY};

/// Maximum size of a file that is read.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// Maximum length of a name, as in the auth store, and of a key.
const MAX_NAME_BYTES: usize = 32768;

/// A problem with an auth file. The message has the path and the line, and never a password.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// A valid auth file, with the passwords that it refers to.
pub struct AuthFile {
    /// The users and roles.
    pub accounts: Accounts,
    path: PathBuf,
    user_lines: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    users: Option<Vec<UserEntry>>,
    roles: Option<Vec<RoleEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct UserEntry {
    name: Spanned<String>,
    password_file: Option<Spanned<String>>,
    #[serde(default)]
    no_password: bool,
    #[serde(default)]
    roles: Vec<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleEntry {
    name: Spanned<String>,
    #[serde(default)]
    permissions: Vec<Spanned<PermissionEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct PermissionEntry {
    access: Access,
    key: Option<String>,
    range_end: Option<String>,
    prefix: Option<Spanned<String>>,
    from_key: Option<Spanned<String>>,
    #[serde(default)]
    base64: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
#[repr(i32)]
enum Access {
    Read = Type::Read as i32,
    Write = Type::Write as i32,
    Readwrite = Type::Readwrite as i32,
}

impl AuthFile {
    /// Reads a file and its password files.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let content = read(path).map_err(|error| Error(format!("{}: {error}", path.display())))?;
        let mut file = Self {
            accounts: Accounts::default(),
            path: path.to_owned(),
            user_lines: BTreeMap::new(),
        };
        let Document { users, roles } = file.parse(&content)?;
        // Pruning with a file that a failed command has left empty would delete everything.
        if users.is_none() && roles.is_none() {
            return Err(file.error(1, "expected users or roles"));
        }
        for role in roles.into_iter().flatten() {
            file.add_role(role, &content)?;
        }
        for user in users.into_iter().flatten() {
            file.add_user(user)?;
        }
        Ok(file)
    }

    /// Fails unless the file has what enabling authentication requires.
    pub fn require_root(&self) -> Result<(), Error> {
        match self.accounts.users.get(ROOT) {
            Some(root) if root.roles.contains(ROOT) => Ok(()),
            _ => Err(self.user_error(ROOT, "must be listed, with the role root")),
        }
    }

    pub(crate) fn user_error(&self, name: &str, problem: &str) -> Error {
        let line = self.user_lines.get(name).copied().unwrap_or(1);
        self.error(line, &format!("user {name:?} {problem}"))
    }

    fn error(&self, line: u64, problem: &str) -> Error {
        Error(format!("{}: line {line}: {problem}", self.path.display()))
    }

    fn error_at<T>(&self, value: &Spanned<T>, problem: &str) -> Error {
        self.error(value.referenced.line(), problem)
    }

    fn parse(&self, content: &[u8]) -> Result<Document, Error> {
        let text = str::from_utf8(content).map_err(|error| {
            let lines = content[..error.valid_up_to()].split(|byte| *byte == b'\n');
            self.error(lines.count() as u64, "invalid UTF-8")
        })?;
        // A snippet could show a password that was written into the file by mistake.
        let options = serde_saphyr::options! {
            with_snippet: false,
            reject_unsupported_tags: true,
            // Many users may share one list of roles. The absolute limits on aliases still apply.
            budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        };
        serde_saphyr::from_str_with_options(text, options).map_err(|error| {
            let message = error.render_with_formatter(&UserMessageFormatter);
            let problem = message
                .rsplit_once(" at line ")
                .map_or(&*message, |it| it.0);
            // Without a space after its colon, a password is part of the field's name.
            let problem = match problem.split_once(':') {
                Some((start, _)) if start.starts_with("unknown field") => {
                    &format!("{start}:...`; a colon needs a space after it")
                }
                _ => problem,
            };
            self.error(error.location().map_or(1, |at| at.line()), problem)
        })
    }

    fn check_name<T>(
        &self,
        name: &Spanned<String>,
        known: &BTreeMap<String, T>,
    ) -> Result<(), Error> {
        let problem = match name.value.as_str() {
            it if it.is_empty() || it.len() > MAX_NAME_BYTES => {
                format!("a name must have 1 to {MAX_NAME_BYTES} bytes")
            }
            SEEDING_USER => format!("the name {SEEDING_USER} is reserved"),
            it if known.contains_key(it) => format!("{it:?} is listed twice"),
            _ => return Ok(()),
        };
        Err(self.error_at(name, &problem))
    }

    fn add_role(&mut self, role: RoleEntry, content: &[u8]) -> Result<(), Error> {
        self.check_name(&role.name, &self.accounts.roles)?;
        let (mut permissions, mut ranges) = (Vec::new(), BTreeSet::new());
        for entry in &role.permissions {
            let error = |problem| self.error_at(entry, problem);
            let (key, range_end) = entry.value.range(content).map_err(error)?;
            if !ranges.insert((key.clone(), range_end.clone())) {
                return Err(error("the role lists this range twice"));
            }
            let perm_type = entry.value.access as i32;
            permissions.push(Permission {
                perm_type,
                key,
                range_end,
            });
        }
        if role.name.value != ROOT {
            self.accounts.roles.insert(role.name.value, permissions);
        } else if !permissions.is_empty() {
            return Err(self.error_at(&role.name, "the role root always has full access"));
        }
        Ok(())
    }

    fn add_user(&mut self, user: UserEntry) -> Result<(), Error> {
        self.check_name(&user.name, &self.accounts.users)?;
        let login = match (&user.password_file, user.no_password) {
            (None, false) => Login::Unknown,
            (None, true) => Login::NoPassword,
            (Some(file), false) => Login::Password(self.read_password(file)?),
            (Some(file), true) => {
                return Err(self.error_at(file, "no-password excludes password-file"));
            }
        };
        let mut roles = BTreeSet::new();
        for role in user.roles {
            if role.value != ROOT && !self.accounts.roles.contains_key(&role.value) {
                let problem = format!("role {:?} is not defined in this file", role.value);
                return Err(self.error_at(&role, &problem));
            }
            roles.insert(role.value);
        }
        let (name, line) = (user.name.value, user.name.referenced.line());
        self.user_lines.insert(name.clone(), line);
        self.accounts.users.insert(name, User { login, roles });
        Ok(())
    }

    fn read_password(&self, name: &Spanned<String>) -> Result<String, Error> {
        let path = self.path.with_file_name("").join(&name.value);
        let error = |problem: &str| self.error_at(name, &format!("{}: {problem}", path.display()));
        let content = read(&path).map_err(|cause| error(&cause.to_string()))?;
        let text = str::from_utf8(&content).map_err(|_| error("invalid UTF-8"))?;
        let mut lines = text.lines();
        match (lines.next().unwrap_or_default(), lines.next()) {
            (_, Some(_)) => Err(error("the password has more than one line")),
            ("", _) => Err(error("the password is empty")),
            (password, _) if password.len() <= MAX_PASSWORD_BYTES => Ok(password.to_owned()),
            _ => Err(error(&format!(
                "the password exceeds {MAX_PASSWORD_BYTES} bytes"
            ))),
        }
    }
}

impl PermissionEntry {
    /// Returns the key and range end that `etcdctl role grant-permission` would send.
    fn range(&self, content: &[u8]) -> Result<(Bytes, Bytes), &'static str> {
        match (&self.key, &self.range_end, &self.prefix, &self.from_key) {
            (None, None, Some(all), None) | (None, None, None, Some(all))
                if all.value.is_empty() =>
            {
                if !is_empty_quotes(all, content) {
                    return Err(
                        "YAML reads this key as empty; quote it, or write \"\" for all keys",
                    );
                }
                Ok((ZERO_KEY, ZERO_KEY))
            }
            (None, None, Some(prefix), None) => {
                let key = self.decode(&prefix.value)?;
                Ok((key.clone(), client::prefix_end(&key)))
            }
            (None, None, None, Some(from)) => Ok((self.decode(&from.value)?, ZERO_KEY)),
            (Some(key), None, None, None) => Ok((self.decode(key)?, Bytes::new())),
            (Some(key), Some(end), None, None) => {
                let (key, end) = (self.decode(key)?, self.decode(end)?);
                if auth::is_empty_range(&key, &end) {
                    return Err("range-end must be greater than key");
                }
                Ok((key, end))
            }
            _ => Err("expected one of prefix, from-key, key, or key with range-end"),
        }
    }

    fn decode(&self, key: &str) -> Result<Bytes, &'static str> {
        if key.is_empty() || key.len() > MAX_NAME_BYTES {
            return Err("a key is empty or too long");
        }
        if !self.base64 {
            return Ok(key.to_owned().into());
        }
        let decoded = BASE64_STANDARD.decode(key);
        decoded.map(Bytes::from).map_err(|_| "invalid base64")
    }
}

/// Returns whether a value is written as `""` or `''`. A bare `!`, `|` or `>` is an empty string
/// too, but its author did not mean to grant all keys.
fn is_empty_quotes(value: &Spanned<String>, content: &[u8]) -> bool {
    let offset = value.defined.span().byte_offset();
    let source = offset.and_then(|offset| content.get(usize::try_from(offset).ok()?..));
    matches!(source, Some([b'"', b'"', ..] | [b'\'', b'\'', ..]))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut content) = (
        std::fs::File::open(path)?.take(MAX_FILE_BYTES + 1),
        Vec::new(),
    );
    if file.read_to_end(&mut content)? as u64 > MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(content)
}
