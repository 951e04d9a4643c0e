//! S3 credentials. The crate `object_store` would fall back to the cloud's metadata address, so the
//! source is chosen here.

use std::collections::BTreeMap;
use std::io;

use crate::Error;

/// An access key. It has no `Debug`, so that it cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Key {
    pub id: String,
    pub secret: String,
    pub token: Option<String>,
}

/// Where requests get their credentials.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    /// A key from the environment or the credentials file.
    Key(Key),
    /// A token file that is exchanged for temporary keys, as for a Kubernetes service account.
    WebIdentity,
    /// The metadata service of the container or the machine.
    Instance,
}

impl Credentials {
    /// Finds the current credentials. The file is read on every call, so that keys can be rotated.
    pub fn find(variables: &BTreeMap<String, String>, uses_instance: bool) -> Result<Self, Error> {
        let variable = |name: &str| variables.get(name).cloned();
        if uses_instance {
            return Ok(Self::Instance);
        }
        match (
            variable("AWS_ACCESS_KEY_ID"),
            variable("AWS_SECRET_ACCESS_KEY"),
        ) {
            (Some(id), Some(secret)) => {
                let token = variable("AWS_SESSION_TOKEN");
                return Key { id, secret, token }.checked("AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN");
            }
            (None, None) => {}
            _ => {
                return Err(config(
                    "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
                ));
            }
        }
        if variable("AWS_WEB_IDENTITY_TOKEN_FILE")
            .and(variable("AWS_ROLE_ARN"))
            .is_some()
        {
            return Ok(Self::WebIdentity);
        }
        let chosen = variable("AWS_SHARED_CREDENTIALS_FILE");
        let default = || variable("HOME").map(|home| format!("{home}/.aws/credentials"));
        let path = chosen.clone().or_else(default).ok_or_else(none)?;
        let text = match std::fs::read(&path) {
            Ok(bytes) => encoding_rs::UTF_8.decode(&bytes).0.into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound && chosen.is_none() => {
                return Err(none());
            }
            Err(error) => {
                let error = go_compat::os_error(&error);
                return Err(config(format!(
                    "cannot read the credentials file {path}: {error}"
                )));
            }
        };
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let missing = || {
            config(format!(
                "the credentials file {path} has no key for profile {profile}"
            ))
        };
        parse_profile(&text, &profile)
            .ok_or_else(missing)?
            .checked(&path)
    }
}

impl Key {
    /// Rejects text that cannot be sent in a header, on which the request signer would panic.
    fn checked(self, source: &str) -> Result<Credentials, Error> {
        if !super::guards::is_sendable(&self.id, self.token.as_deref()) {
            return Err(config(format!(
                "{source} contains white space or non-ASCII characters"
            )));
        }
        Ok(Credentials::Key(self))
    }
}

fn config(message: impl Into<String>) -> Error {
    Error::Config(message.into())
}

fn none() -> Error {
    config(
        "no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_SHARED_CREDENTIALS_FILE; instance \
         metadata is used only with ?credentials=instance in the URL",
    )
}

/// Returns the key of a profile in a file like `~/.aws/credentials`.
fn parse_profile(text: &str, profile: &str) -> Option<Key> {
    let mut values = BTreeMap::new();
    let mut is_selected = false;
    for line in text.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_selected = section.trim() == profile;
        } else if is_selected && let Some((name, value)) = line.split_once('=') {
            values.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    values.retain(|_, value| !value.is_empty());
    Some(Key {
        id: values.remove("aws_access_key_id")?,
        secret: values.remove("aws_secret_access_key")?,
        token: values.remove("aws_session_token"),
    })
}
