//! The token provider: simple tokens, JWT or none.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::jwt::Jwt;
use super::options::{OptionsError, TokenConfig};
use super::simple::{self, SimpleTokens};

/// The token provider of a member. It must be the same on all members.
#[derive(Debug)]
pub enum TokenProvider {
    /// No tokens: logins return an empty token, and every token is rejected.
    Disabled,
    /// Simple tokens, which the members keep in memory.
    Simple(Box<SimpleTokens>),
    /// JSON Web Tokens.
    Jwt(Jwt),
}

impl TokenProvider {
    /// Creates the provider, reading any key files with `read_file`.
    pub fn new(
        config: TokenConfig,
        read_file: impl Fn(&str) -> io::Result<Vec<u8>>,
    ) -> Result<Self, OptionsError> {
        Ok(match config {
            TokenConfig::Disabled => Self::Disabled,
            TokenConfig::Simple { ttl } => {
                tracing::warn!("simple token is not cryptographically signed");
                Self::Simple(Box::new(SimpleTokens::new(ttl)))
            }
            TokenConfig::Jwt(options) => Self::Jwt(Jwt::new(options, read_file)?),
        })
    }

    /// Returns the `simple_token` for a login proposal: sixteen random letters for simple tokens,
    /// and an empty string otherwise. `random` must fill the buffer with cryptographically secure
    /// random bytes.
    pub fn token_prefix(&self, random: impl FnMut(&mut [u8])) -> String {
        match self {
            Self::Simple(_) => simple::prefix(random),
            Self::Disabled | Self::Jwt(_) => String::new(),
        }
    }

    /// Returns the JWT provider, if that is in use, so that its keys can be reloaded.
    pub fn jwt(&self) -> Option<&Jwt> {
        match self {
            Self::Jwt(jwt) => Some(jwt),
            _ => None,
        }
    }

    /// Frees expired and invalidated tokens. Call it about once a second, with `now` from the same
    /// clock as [`Entry::now`](crate::Entry).
    pub fn sweep(&self, now: Duration) {
        if let Self::Simple(tokens) = self {
            tokens.sweep(now);
        }
    }

    pub(crate) fn assign(
        &self,
        prefix: &str,
        index: u64,
        username: &Arc<str>,
        now: Duration,
    ) -> String {
        match self {
            Self::Simple(tokens) => tokens.assign(prefix, index, username, now),
            Self::Disabled | Self::Jwt(_) => String::new(),
        }
    }

    pub(crate) fn drop_user(&self, username: &str) {
        if let Self::Simple(tokens) = self {
            tokens.drop_user(username);
        }
    }

    pub(crate) fn drop_all(&self) {
        if let Self::Simple(tokens) = self {
            tokens.drop_all();
        }
    }
}
