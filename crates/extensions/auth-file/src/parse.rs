//! The parser, which rejects whatever a cluster would reject halfway through a file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use api::authpb::{Permission, permission::Type};
use auth::MAX_PASSWORD_BYTES;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::Deserialize;
use serde_saphyr::{Spanned, UserMessageFormatter};

use crate::field::{Field, reject_blanks};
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
    /// What the file's author probably did not intend.
    pub warnings: Vec<Error>,
    /// Whether it and its password files are regular files. A pipe can be read only once.
    pub is_rereadable: bool,
    path: PathBuf,
    reader: Reader,
    user_lines: BTreeMap<String, u64>,
    /// What each password file holds. Several users may share a pipe, which can be read only once.
    logins: BTreeMap<PathBuf, Login>,
}

/// Which files may be read.
#[derive(Clone, Copy)]
enum Reader {
    Any,
    OnlyRegular,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    users: Field<Vec<UserEntry>>,
    #[serde(default)]
    roles: Field<Vec<RoleEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct UserEntry {
    name: Spanned<String>,
    #[serde(default)]
    password_file: Field<Spanned<String>>,
    #[serde(default)]
    no_password: Field<bool>,
    #[serde(default)]
    roles: Field<Vec<Spanned<String>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleEntry {
    name: Spanned<String>,
    #[serde(default)]
    permissions: Field<Vec<Spanned<PermissionEntry>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct PermissionEntry {
    access: Access,
    #[serde(default)]
    key: Field<String>,
    #[serde(default)]
    range_end: Field<String>,
    #[serde(default)]
    prefix: Field<Spanned<String>>,
    #[serde(default)]
    from_key: Field<Spanned<String>>,
    #[serde(default)]
    base64: Field<bool>,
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
        Self::load(path, Reader::Any)
    }

    /// Like [`AuthFile::read`], but fails instead of waiting for a pipe or a device.
    pub fn read_again(path: &Path) -> Result<Self, Error> {
        Self::load(path, Reader::OnlyRegular)
    }

    fn load(path: &Path, reader: Reader) -> Result<Self, Error> {
        let in_file = |problem: String| Error(format!("{}: {problem}", path.display()));
        let text = read(path, reader).map_err(|error| in_file(error.to_string()))?;
        let Document { users, roles } = parse(&text).map_err(in_file)?;
        let mut file = Self {
            accounts: Accounts::default(),
            warnings: Vec::new(),
            is_rereadable: path.is_file(),
            path: path.to_owned(),
            reader,
            user_lines: BTreeMap::new(),
            logins: BTreeMap::new(),
        };
        reject_blanks(&[("users", users.is_blank()), ("roles", roles.is_blank())])
            .map_err(|problem| file.error(1, &problem))?;
        // Pruning with a file that a failed command has left empty would delete everything.
        if users.value().is_none() && roles.value().is_none() {
            return Err(file.error(1, "expected users or roles"));
        }
        for role in roles.value().into_iter().flatten() {
            file.add_role(role, &text)?;
        }
        for user in users.value().into_iter().flatten() {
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

    fn add_role(&mut self, role: &RoleEntry, text: &str) -> Result<(), Error> {
        self.check_name(&role.name, &self.accounts.roles)?;
        reject_blanks(&[("permissions", role.permissions.is_blank())])
            .map_err(|problem| self.error_at(&role.name, &problem))?;
        let mut permissions = Vec::new();
        let mut ranges = BTreeSet::new();
        for entry in role.permissions.value().into_iter().flatten() {
            reject_blanks(&entry.value.blanks())
                .map_err(|problem| self.error_at(entry, &problem))?;
            let error = |problem| self.error_at(entry, problem);
            let (key, range_end) = entry.value.range(text).map_err(error)?;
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
            self.accounts
                .roles
                .insert(role.name.value.clone(), permissions);
        } else if !permissions.is_empty() {
            return Err(self.error_at(&role.name, "the role root always has full access"));
        }
        Ok(())
    }

    fn add_user(&mut self, user: &UserEntry) -> Result<(), Error> {
        self.check_name(&user.name, &self.accounts.users)?;
        let is_empty = user
            .password_file
            .value()
            .is_some_and(|file| file.value.is_empty());
        let blanks = [
            ("password-file", user.password_file.is_blank() || is_empty),
            ("no-password", user.no_password.is_blank()),
            ("roles", user.roles.is_blank()),
        ];
        reject_blanks(&blanks).map_err(|problem| self.error_at(&user.name, &problem))?;
        let no_password = user.no_password.value() == Some(&true);
        let login = match (user.password_file.value(), no_password) {
            (None, false) => Login::Unknown,
            (None, true) => Login::NoPassword,
            (Some(file), false) => self.login(file)?,
            (Some(file), true) => {
                return Err(self.error_at(file, "no-password excludes password-file"));
            }
        };
        let mut roles = BTreeSet::new();
        for role in user.roles.value().into_iter().flatten() {
            if role.value != ROOT && !self.accounts.roles.contains_key(&role.value) {
                let problem = format!("role {:?} is not defined in this file", role.value);
                return Err(self.error_at(role, &problem));
            }
            roles.insert(role.value.clone());
        }
        let name = user.name.value.clone();
        let line = user.name.referenced.line();
        self.user_lines.insert(name.clone(), line);
        self.accounts.users.insert(name, User { login, roles });
        Ok(())
    }

    fn login(&mut self, name: &Spanned<String>) -> Result<Login, Error> {
        let path = self.path.with_file_name("").join(&name.value);
        // A regular file is read for each user, so that each gets its warnings.
        if let Some(known) = self.logins.get(&path)
            && !path.is_file()
        {
            return Ok(known.clone());
        }
        let login = self.read_password(name, &path)?;
        self.logins.insert(path, login.clone());
        Ok(login)
    }

    fn read_password(&mut self, name: &Spanned<String>, path: &Path) -> Result<Login, Error> {
        self.is_rereadable &= path.is_file();
        let in_file = |problem: &str| format!("{}: {problem}", path.display());
        let error = |problem: &str| self.error_at(name, &in_file(problem));
        let text = read(path, self.reader).map_err(|cause| error(&cause.to_string()))?;
        // A power loss can leave zero bytes in place of data. bcrypt equates them with the empty
        // password, and what remains beside them may be short enough to guess.
        if text.contains('\0') {
            return Err(error("the file is damaged: it contains zero bytes"));
        }
        if text.chars().all(|c| c.is_whitespace() || is_invisible(c)) {
            return Err(error("the password is empty"));
        }
        let mut lines = text.lines();
        let (Some(password), None) = (lines.next(), lines.next()) else {
            return Err(error("the password has more than one line"));
        };
        if password.len() > MAX_PASSWORD_BYTES {
            let problem = format!("the password exceeds {MAX_PASSWORD_BYTES} bytes");
            return Err(error(&problem));
        }
        if let Some(problem) = invisible_part(password) {
            self.warnings.push(self.error_at(name, &in_file(problem)));
        }
        Ok(Login::Password(password.to_owned()))
    }
}

/// Returns whether `c` is a control character, or one that text copied from a document can hide: a
/// soft hyphen, a zero-width character, a mark of direction, or a byte order mark.
fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

/// Describes the part of a password that its author cannot see in an editor, and would not type.
fn invisible_part(password: &str) -> Option<&'static str> {
    if password.contains(is_invisible) {
        Some(
            "the password contains invisible characters; type it again, and save the file as UTF-8",
        )
    } else if password.trim() != password {
        Some("the password begins or ends with white space, which is a part of it")
    } else {
        None
    }
}

impl PermissionEntry {
    fn blanks(&self) -> [(&'static str, bool); 5] {
        [
            ("key", self.key.is_blank()),
            ("range-end", self.range_end.is_blank()),
            ("prefix", self.prefix.is_blank()),
            ("from-key", self.from_key.is_blank()),
            ("base64", self.base64.is_blank()),
        ]
    }

    /// Returns the key and range end that `etcdctl role grant-permission` would send.
    fn range(&self, text: &str) -> Result<(Bytes, Bytes), &'static str> {
        match (
            self.key.value(),
            self.range_end.value(),
            self.prefix.value(),
            self.from_key.value(),
        ) {
            (None, None, Some(all), None) | (None, None, None, Some(all))
                if all.value.is_empty() =>
            {
                // A bare `!`, `|` or `>` is an empty string too, but is not meant to grant all keys.
                let offset = all.defined.span().byte_offset();
                let written = offset.and_then(|at| text.get(at as usize..at as usize + 2));
                if !matches!(written, Some("\"\"" | "''")) {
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
                let key = self.decode(key)?;
                let end = self.decode(end)?;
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
        if self.base64.value() != Some(&true) {
            return Ok(key.to_owned().into());
        }
        let decoded = BASE64_STANDARD.decode(key);
        decoded.map(Bytes::from).map_err(|_| "invalid base64")
    }
}

/// Parses the YAML. An error quotes no more of it than a name, because a password may have been
/// written there by mistake.
fn parse(text: &str) -> Result<Document, String> {
    let options = serde_saphyr::options! {
        with_snippet: false,
        reject_unsupported_tags: true,
        // Many roles may share one anchor. The absolute limits on aliases still apply.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        let line = error.location().map_or(1, |at| at.line());
        let message = error.render_with_formatter(&UserMessageFormatter);
        let problem = message
            .rsplit_once(" at line ")
            .map_or(&*message, |it| it.0);
        // Without a space after its colon, a value is part of the field's name.
        match problem.split_once(':') {
            Some((start, _)) if start.starts_with("unknown field") => {
                format!("line {line}: {start}:...`; a colon needs a space after it")
            }
            _ => format!("line {line}: {problem}"),
        }
    })
}

/// Reads a file in UTF-8, or in UTF-16 with a byte order mark.
fn read(path: &Path, reader: Reader) -> io::Result<String> {
    let file = match reader {
        Reader::Any => File::open(path)?,
        Reader::OnlyRegular => open_regular(path)?,
    };
    let mut content = Vec::new();
    if file.take(MAX_FILE_BYTES + 1).read_to_end(&mut content)? as u64 > MAX_FILE_BYTES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let (text, encoding, is_invalid) = encoding_rs::UTF_8.decode(&content);
    if is_invalid {
        let valid = text
            .chars()
            .take_while(|c| *c != char::REPLACEMENT_CHARACTER);
        let line = 1 + valid.filter(|c| *c == '\n').count();
        let problem = format!("line {line}: invalid {}", encoding.name());
        return Err(io::Error::other(problem));
    }
    Ok(text.into_owned())
}

fn open_regular(path: &Path) -> io::Result<File> {
    // Without the flag, opening a named pipe waits for a writer.
    let file = File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok(file)
}
