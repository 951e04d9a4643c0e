//! Encryption in the age format. The writer has only public keys.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::{Error, Id, Manifest};

/// The start of a public key. Any other value of the flag is the path of a file with public keys.
const PUBLIC_KEY_PREFIX: &str = "age1";
/// The start of a private key.
const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-";
/// The error of a build without the feature `encryption`.
const UNSUPPORTED: &str = "this build does not support backup encryption";

/// The public keys to which pieces are encrypted. Without any, pieces are not encrypted.
#[derive(Default)]
pub struct Recipients {
    keys: Vec<keys::Public>,
    /// The same keys as text.
    texts: BTreeSet<String>,
}

impl Recipients {
    /// Checks what can be checked without reading a file.
    pub fn validate(values: &[String]) -> Result<(), Error> {
        let keys: Vec<String> = values
            .iter()
            .filter(|value| is_key(value))
            .cloned()
            .collect();
        Self::load(&keys)?.encrypt(Vec::new()).map(drop)
    }

    /// Parses public keys, and reads the files with one key per line that other values name.
    pub fn load(values: &[String]) -> Result<Self, Error> {
        let mut all = Self::default();
        for value in values {
            if is_key(value) {
                all.add(value, "--backup-encryption-recipient")?;
                continue;
            }
            let text = read_key_file(Path::new(value))?;
            let before = all.keys.len();
            for line in key_lines(&text) {
                all.add(line, value)?;
            }
            // Otherwise the backups would silently be in the clear.
            if all.keys.len() == before {
                return Err(Error::Config(format!("{value} contains no public key")));
            }
        }
        Ok(all)
    }

    fn add(&mut self, text: &str, source: &str) -> Result<(), Error> {
        self.keys.push(public_key(text, source)?);
        self.texts.insert(text.to_owned());
        Ok(())
    }

    /// Returns a hash of the keys that does not depend on their order, or `None` without keys.
    pub(crate) fn id(&self) -> Option<Id> {
        let texts: Vec<&[u8]> = self.texts.iter().map(String::as_bytes).collect();
        (!self.is_empty()).then(|| Id::of(&texts))
    }

    /// Returns whether pieces stay unencrypted.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> Result<Vec<u8>, Error> {
        if self.is_empty() {
            return Ok(plain);
        }
        keys::encrypt(&self.keys, &plain)
    }
}

/// The private keys with which pieces are decrypted.
#[derive(Clone, Default)]
pub struct Identities {
    keys: Arc<[keys::Private]>,
    requires_encryption: bool,
}

impl Identities {
    /// Reads files as `age-keygen` writes them.
    pub fn load(paths: &[String]) -> Result<Self, Error> {
        let mut all = Vec::new();
        for path in paths {
            if !cfg!(feature = "encryption") {
                return Err(Error::Config(format!("--identity: {UNSUPPORTED}")));
            }
            if path.contains(PRIVATE_KEY_PREFIX) {
                let advice = "--identity takes the path of a key file, not the key";
                return Err(Error::Config(advice.to_owned()));
            }
            let invalid = || Error::Config(format!("{path} is not a file of age private keys"));
            let text = read_key_file(Path::new(path))?;
            let before = all.len();
            for line in key_lines(&text) {
                all.push(keys::private(line).ok_or_else(invalid)?);
            }
            if all.len() == before {
                return Err(invalid());
            }
        }
        Ok(Self {
            keys: all.into(),
            requires_encryption: false,
        })
    }

    /// Sets whether a reader with these keys rejects what is not encrypted.
    #[must_use]
    pub fn requiring_encryption(mut self, is_required: bool) -> Self {
        self.requires_encryption = is_required;
        self
    }

    /// Fails if `manifest` is not encrypted, but has to be.
    pub(crate) fn admit(&self, manifest: &Manifest) -> Result<(), Error> {
        if self.requires_encryption && !manifest.encrypted {
            return Err(Error::NotEncrypted(manifest.end.revision));
        }
        Ok(())
    }

    /// Returns whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[allow(clippy::needless_pass_by_value)] // The ciphertext is freed before the next stage.
    pub(crate) fn decrypt(&self, object: &str, stored: Bytes) -> Result<Bytes, Error> {
        if self.is_empty() {
            return Err(Error::NeedsIdentity);
        }
        keys::decrypt(&self.keys, object, &stored).map(Bytes::from)
    }
}

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} recipients", self.keys.len())
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} identities", self.keys.len())
    }
}

fn is_key(value: &str) -> bool {
    let is_path = value.contains(['/', '.']);
    value.starts_with(PUBLIC_KEY_PREFIX) && !is_path || value.contains(PRIVATE_KEY_PREFIX)
}

/// Parses a public key. The error names only its `source`, because `text` may be a secret.
fn public_key(text: &str, source: &str) -> Result<keys::Public, Error> {
    if text.contains(PRIVATE_KEY_PREFIX) {
        return Err(Error::Config(format!(
            "{source} contains a private key; give the server only the public key, which 'age-keygen -y' prints"
        )));
    }
    keys::public(text).map_err(|reason| Error::Config(format!("{source}: {reason}")))
}

fn read_key_file(path: &Path) -> Result<String, Error> {
    let bytes = std::fs::read(path).map_err(|error| {
        let error = go_compat::os_error(&error);
        Error::Config(format!(
            "cannot read the key file {}: {error}",
            path.display()
        ))
    })?;
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}

fn key_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// The calls into the crate `age`. Its errors are never formatted, because that would load its
/// translations into a process-wide static.
#[cfg(feature = "encryption")]
#[allow(deprecated)] // `age-keygen` creates X25519 keys by default.
mod keys {
    use std::io::{Read as _, Write as _};

    use crate::Error;

    pub type Public = Box<dyn age::Recipient + Send + Sync>;
    pub type Private = Box<dyn age::Identity + Send + Sync>;

    /// Upper bound on what age adds to a piece of the usual size, in bytes.
    const OVERHEAD_BYTES: usize = 16 << 10;

    pub fn public(text: &str) -> Result<Public, &'static str> {
        if let Ok(key) = text.parse::<age::x25519::Recipient>() {
            return Ok(Box::new(key));
        }
        let key = text.parse::<age::pq::Recipient>();
        Ok(Box::new(key.map_err(|_| "invalid age public key")?))
    }

    pub fn private(text: &str) -> Option<Private> {
        if let Ok(key) = text.parse::<age::x25519::Identity>() {
            return Some(Box::new(key));
        }
        Some(Box::new(text.parse::<age::pq::Identity>().ok()?))
    }

    pub fn encrypt(keys: &[Public], plain: &[u8]) -> Result<Vec<u8>, Error> {
        let keys = keys.iter().map(|key| key.as_ref() as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(keys).map_err(|_| {
            Error::Config("post-quantum and classic age recipients cannot be mixed".to_owned())
        })?;
        let write = || {
            let output = Vec::with_capacity(plain.len() + OVERHEAD_BYTES);
            let mut writer = encryptor.wrap_output(output)?;
            writer.write_all(plain)?;
            writer.finish()
        };
        write().map_err(|error| Error::Config(format!("cannot encrypt: {}", error.kind())))
    }

    pub fn decrypt(keys: &[Private], object: &str, stored: &[u8]) -> Result<Vec<u8>, Error> {
        let invalid = || Error::corrupt(object, "invalid age file");
        let keys = keys.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let decryptor = age::Decryptor::new_buffered(stored).map_err(|_| invalid())?;
        let mut reader = decryptor.decrypt(keys).map_err(|error| match error {
            age::DecryptError::NoMatchingKeys => Error::WrongIdentity(object.to_owned()),
            _ => invalid(),
        })?;
        let mut plain = Vec::with_capacity(stored.len());
        reader.read_to_end(&mut plain).map_err(|_| invalid())?;
        Ok(plain)
    }
}

/// Without the feature no key can be parsed, so nothing is ever encrypted or decrypted.
#[cfg(not(feature = "encryption"))]
mod keys {
    use super::UNSUPPORTED;
    use crate::Error;

    pub type Public = std::convert::Infallible;
    pub type Private = std::convert::Infallible;

    pub fn public(_: &str) -> Result<Public, &'static str> {
        Err(UNSUPPORTED)
    }

    pub fn private(_: &str) -> Option<Private> {
        None
    }

    pub fn encrypt(_: &[Public], _: &[u8]) -> Result<Vec<u8>, Error> {
        Err(Error::Config(UNSUPPORTED.to_owned()))
    }

    pub fn decrypt(_: &[Private], _: &str, _: &[u8]) -> Result<Vec<u8>, Error> {
        Err(Error::Config(UNSUPPORTED.to_owned()))
    }
}
