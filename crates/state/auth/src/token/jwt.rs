//! JSON Web Tokens.
//!
//! They are signed and verified with `aws-lc-rs`, the library that TLS uses. The JWT crates do not
//! cover all of etcd's algorithms with it: `jsonwebtoken` 12 lacks ES512, `jwtk` and `josekit` need
//! OpenSSL for it, and `jwt-simple` brings its own crypto library.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use primitives::RwLock;
use serde_json::{Map, Value};

use super::keys::Keys;
use super::method::Method;
use super::options::{JwtOptions, KeyFiles, OptionsError};
use crate::identity::AuthInfo;

/// Maximum number of cached verified tokens. The cache avoids a signature check per request.
const MAX_CACHED_TOKENS: usize = 1024;
/// Maximum length of a cached token. Longer ones are verified on every use.
const MAX_CACHED_TOKEN_BYTES: usize = 4096;

/// Signs and verifies JSON Web Tokens with the claims `username`, `revision` (the auth revision)
/// and `exp`.
///
/// Whether a member accepts a token depends only on its keys and its clock, not on the log.
pub struct Jwt {
    options: JwtOptions,
    method: &'static Method,
    current: ArcSwap<LoadedKeys>,
}

/// The current keys and the cache of tokens verified with them.
struct LoadedKeys {
    files: KeyFiles,
    keys: Keys,
    verified: RwLock<HashMap<Box<str>, Claims>>,
}

#[derive(Clone, Debug, PartialEq)]
struct Claims {
    info: AuthInfo,
    /// In seconds since the Unix epoch.
    expires: Option<f64>,
    not_before: Option<f64>,
}

impl std::fmt::Debug for Jwt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Jwt")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl Jwt {
    /// Creates the provider and loads its keys with `read_file`.
    pub fn new(
        options: JwtOptions,
        read_file: impl Fn(&str) -> io::Result<Vec<u8>>,
    ) -> Result<Self, OptionsError> {
        let method = Method::named(options.method).ok_or(OptionsError::Invalid)?;
        let current = LoadedKeys::load(method, options.read(read_file)?)?;
        Ok(Self {
            options,
            method,
            current: ArcSwap::from_pointee(current),
        })
    }

    /// Rereads the key files and returns whether their contents changed. If the new keys are
    /// invalid, the old ones stay in use. After a change, tokens signed with the old keys are
    /// rejected.
    pub fn reload(
        &self,
        read_file: impl Fn(&str) -> io::Result<Vec<u8>>,
    ) -> Result<bool, OptionsError> {
        let files = self.options.read(read_file)?;
        if self.current.load().files == files {
            return Ok(false);
        }
        self.current
            .store(Arc::new(LoadedKeys::load(self.method, files)?));
        Ok(true)
    }

    /// Returns the paths of the key files.
    pub fn files(&self) -> impl Iterator<Item = &str> {
        [&self.options.public_file, &self.options.private_file]
            .into_iter()
            .filter_map(|file| file.as_deref())
    }

    /// Signs a token for a user, which takes up to a few milliseconds with RSA. `now` is the time
    /// since the Unix epoch.
    pub fn sign(&self, info: &AuthInfo, now: Duration) -> Result<String, api::Error> {
        let current = self.current.load();
        if !current.keys.can_sign() {
            return Err(api::Error::other(
                api::Code::Unknown,
                "auth: token signing attempted with verify-only key",
            ));
        }
        let now = i128::try_from(now.as_nanos()).unwrap_or(i128::MAX);
        let expires = (now + i128::from(self.options.ttl)).div_euclid(1_000_000_000) as i64;
        let claims = serde_json::json!({
            "exp": expires,
            "revision": info.revision,
            "username": &*info.username,
        });
        let header = format!(r#"{{"alg":"{}","typ":"JWT"}}"#, self.method.name);
        let mut token = URL_SAFE_NO_PAD.encode(header);
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(claims.to_string(), &mut token);
        let signature = current
            .keys
            .sign(token.as_bytes())
            .ok_or_else(|| api::Error::other(api::Code::Unknown, "cannot sign a token"))?;
        token.push('.');
        URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        Ok(token)
    }

    /// Returns the token's user if the token is valid. `now` is the time since the Unix epoch.
    pub fn verify(&self, token: &str, now: Duration) -> Option<AuthInfo> {
        let current = self.current.load();
        let cached = {
            let verified = current.verified.read();
            verified.get(token).cloned()
        };
        let claims = match cached {
            Some(claims) => claims,
            None => {
                let claims = self.read(&current.keys, token)?;
                current.cache(token, &claims);
                claims
            }
        };
        claims.are_valid_at(now).then_some(claims.info)
    }

    fn read(&self, keys: &Keys, token: &str) -> Option<Claims> {
        let (message, signature) = token.rsplit_once('.')?;
        let (header, claims) = message
            .split_once('.')
            .filter(|(_, rest)| !rest.contains('.'))?;
        let header = object(header)?;
        if header.get("alg").and_then(Value::as_str) != Some(self.method.name) {
            return None;
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        if !keys.verify(message.as_bytes(), &signature) {
            return None;
        }
        Claims::read(&object(claims)?)
    }
}

fn object(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

impl LoadedKeys {
    fn load(method: &Method, files: KeyFiles) -> Result<Self, OptionsError> {
        let keys = Keys::load(method, &files.0, &files.1)?;
        Ok(Self {
            files,
            keys,
            verified: RwLock::default(),
        })
    }

    fn cache(&self, token: &str, claims: &Claims) {
        if token.len() > MAX_CACHED_TOKEN_BYTES {
            return;
        }
        let mut verified = self.verified.write();
        if verified.len() >= MAX_CACHED_TOKENS {
            verified.clear();
        }
        verified.insert(token.into(), claims.clone());
    }
}

impl Claims {
    fn read(claims: &Map<String, Value>) -> Option<Self> {
        let username = claims.get("username")?.as_str()?.into();
        // Go decodes all JSON numbers as floats. A negative revision becomes 0.
        let revision = claims.get("revision")?.as_f64()? as u64;
        Some(Self {
            info: AuthInfo { username, revision },
            expires: time(claims, "exp")?,
            not_before: time(claims, "nbf")?,
        })
    }

    fn are_valid_at(&self, now: Duration) -> bool {
        let now = now.as_secs_f64();
        self.expires.is_none_or(|expires| now < expires)
            && self.not_before.is_none_or(|not_before| now >= not_before)
    }
}

/// Reads a time claim in whole seconds. Returns `Some(None)` if it is missing or 0, and `None` if
/// it is not a number.
#[allow(clippy::option_option)] // invalid, absent and present are three distinct cases
fn time(claims: &Map<String, Value>, name: &str) -> Option<Option<f64>> {
    match claims.get(name) {
        None => Some(None),
        Some(value) => value
            .as_f64()
            .map(|time| (time != 0.0).then_some(time.trunc())),
    }
}
