//! Simple tokens, which members keep in memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use primitives::{Mutex, RwLock};

use crate::user_map::{BuildFnv, shard_index};

/// Number of letters in a token's random prefix.
const PREFIX_LEN: usize = 16;
const LETTERS: &[u8; 52] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

const SHARDS: usize = 16;
/// Maximum number of tokens per member. Beyond it, those closest to expiry are evicted, and their
/// clients must log in again.
const MAX_TOKENS: usize = 1 << 20;

/// Time that an extension adds beyond the TTL, so that most uses need not write the deadline.
const EXTENSION_SLACK_MILLIS: u64 = 500;

/// The simple tokens that this member knows. They are opaque strings without a signature.
///
/// Tokens are created through the log, so all members know a token that one of them issued. Expiry
/// is local: each member counts from the token's last use on that member.
#[derive(Debug)]
pub struct SimpleTokens {
    ttl: Duration,
    shard_capacity: usize,
    shards: [RwLock<Shard>; SHARDS],
    /// One session per user, shared by all of that user's tokens so that they can be invalidated at
    /// once.
    sessions: Mutex<HashMap<Arc<str>, Arc<Session>>>,
}

type Shard = HashMap<Box<str>, Token, BuildFnv>;

#[derive(Debug)]
struct Token {
    session: Arc<Session>,
    /// The expiry time in milliseconds.
    deadline: AtomicU64,
}

#[derive(Debug)]
struct Session {
    username: Arc<str>,
    revoked: AtomicBool,
}

/// Returns the log index in a token of the form `letters.index`, or `None` for any other form. The
/// login that created the token is the entry after that index.
pub fn simple_token_index(token: &str) -> Option<u64> {
    let (_, index) = token.split_once('.')?;
    if index.is_empty() || !index.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    index.parse().ok()
}

/// Generates the random letters of a token.
pub(crate) fn prefix(mut random: impl FnMut(&mut [u8])) -> String {
    let mut text = String::with_capacity(PREFIX_LEN);
    let mut bytes = [0; 32];
    while text.len() < PREFIX_LEN {
        random(&mut bytes);
        for byte in bytes {
            // Reject bytes from 208 (4 × 52) on, to avoid modulo bias.
            if byte < 208 && text.len() < PREFIX_LEN {
                text.push(char::from(LETTERS[usize::from(byte) % LETTERS.len()]));
            }
        }
    }
    text
}

impl SimpleTokens {
    /// Creates an empty token store. `ttl` (`--auth-token-ttl`, 300 s by default) is the lifetime
    /// of an unused token.
    pub fn new(ttl: Duration) -> Self {
        Self::with_capacity(ttl, MAX_TOKENS)
    }

    fn with_capacity(ttl: Duration, capacity: usize) -> Self {
        Self {
            ttl,
            shard_capacity: (capacity / SHARDS).max(1),
            shards: Default::default(),
            sessions: Mutex::default(),
        }
    }

    /// Creates the token for an applied login.
    pub(crate) fn assign(
        &self,
        prefix: &str,
        index: u64,
        username: &Arc<str>,
        now: Duration,
    ) -> String {
        let text = format!("{prefix}.{index}");
        let session = self
            .sessions()
            .entry(Arc::clone(username))
            .or_insert_with(|| {
                let username = Arc::clone(username);
                Arc::new(Session {
                    username,
                    revoked: AtomicBool::new(false),
                })
            })
            .clone();
        let deadline = AtomicU64::new(millis(now.saturating_add(self.ttl)));
        let mut shard = write(self.shard(&text));
        if shard.len() >= self.shard_capacity {
            make_room(&mut shard);
        }
        shard.insert(text.as_str().into(), Token { session, deadline });
        text
    }

    /// Returns the user of a valid token, and extends the token's lifetime.
    pub fn lookup(&self, token: &str, now: Duration) -> Option<Arc<str>> {
        let shard = self.shard(token).read();
        let found = shard.get(token)?;
        let deadline = found.deadline.load(Ordering::Relaxed);
        if deadline < millis(now) || found.session.revoked.load(Ordering::Acquire) {
            return None;
        }
        let extended = millis(now.saturating_add(self.ttl));
        if extended > deadline {
            let extended = extended.saturating_add(EXTENSION_SLACK_MILLIS);
            // If two lookups race, either deadline is acceptable.
            found.deadline.store(extended, Ordering::Relaxed);
        }
        Some(Arc::clone(&found.session.username))
    }

    /// Frees expired and invalidated tokens. Call it about once a second.
    pub fn sweep(&self, now: Duration) {
        let now = millis(now);
        for shard in &self.shards {
            write(shard).retain(|_, token| token.is_valid(now));
        }
        // This cannot race with `assign`, which either holds a second reference to the session or
        // creates a new one.
        self.sessions()
            .retain(|_, session| Arc::strong_count(session) > 1);
    }

    /// Invalidates all tokens of a user in constant time.
    pub(crate) fn drop_user(&self, username: &str) {
        if let Some(session) = self.sessions().remove(username) {
            session.revoked.store(true, Ordering::Release);
        }
    }

    /// Invalidates all tokens.
    pub(crate) fn drop_all(&self) {
        for (_, session) in self.sessions().drain() {
            session.revoked.store(true, Ordering::Release);
        }
    }

    /// Returns the number of tokens in memory, including those that became invalid since the last
    /// sweep.
    pub fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().len()).sum()
    }

    /// Returns whether there are no tokens in memory.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn shard(&self, token: &str) -> &RwLock<Shard> {
        &self.shards[shard_index(token.as_bytes(), SHARDS)]
    }

    fn sessions(&self) -> primitives::MutexGuard<'_, HashMap<Arc<str>, Arc<Session>>> {
        self.sessions.lock()
    }
}

impl Token {
    fn is_valid(&self, now: u64) -> bool {
        self.deadline.load(Ordering::Relaxed) >= now
            && !self.session.revoked.load(Ordering::Acquire)
    }
}

/// Frees an eighth of the shard: first the invalidated tokens, then those closest to expiry.
fn make_room(shard: &mut Shard) {
    let goal = shard.len() - shard.len().div_ceil(8);
    shard.retain(|_, token| !token.session.revoked.load(Ordering::Acquire));
    let Some(surplus) = shard.len().checked_sub(goal).filter(|surplus| *surplus > 0) else {
        return;
    };
    let mut deadlines: Vec<u64> = shard
        .values()
        .map(|token| token.deadline.load(Ordering::Relaxed))
        .collect();
    let (_, last, _) = deadlines.select_nth_unstable(surplus - 1);
    let last = *last;
    let mut left = surplus;
    shard.retain(|_, token| {
        let evict = left > 0 && token.deadline.load(Ordering::Relaxed) <= last;
        left -= usize::from(evict);
        !evict
    });
}

fn write(shard: &RwLock<Shard>) -> primitives::RwLockWriteGuard<'_, Shard> {
    shard.write()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_mins(5);

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn only_letters_dot_digits_has_an_index() {
        for (token, index) in [
            ("RgWTkAEgKRsXonAy.22", Some(22)),
            ("x.01", Some(1)),
            (".1", Some(1)),
            ("x.18446744073709551615", Some(u64::MAX)),
            ("x.18446744073709551616", None),
            ("x", None),
            ("", None),
            (".", None),
            ("x.", None),
            ("x.+1", None),
            ("x.-1", None),
            ("x.1_0", None),
            ("x. 1", None),
            ("x.1.1", None),
            ("x.1.", None),
        ] {
            assert_eq!(simple_token_index(token), index, "{token}");
        }
    }

    #[test]
    fn a_prefix_has_sixteen_letters() {
        let mut next = 0_u8;
        for _ in 0..100 {
            let text = prefix(|bytes| {
                for byte in bytes {
                    next = next.wrapping_mul(31).wrapping_add(201);
                    *byte = next;
                }
            });
            assert_eq!(text.len(), 16);
            assert!(text.bytes().all(|byte| byte.is_ascii_alphabetic()));
        }
    }

    #[test]
    fn use_extends_token_and_unused_token_expires() {
        let tokens = SimpleTokens::new(TTL);
        let token = tokens.assign("abc", 122, &"ann".into(), secs(0));
        assert_eq!(token, "abc.122");
        for use_at in [0, 299, 598] {
            assert_eq!(tokens.lookup(&token, secs(use_at)).as_deref(), Some("ann"));
        }
        assert_eq!(tokens.lookup(&token, secs(898 + 1)), None);
        tokens.sweep(secs(898));
        assert_eq!(tokens.len(), 1);
        tokens.sweep(secs(899));
        assert!(tokens.is_empty());
        assert!(tokens.sessions().is_empty());
    }

    #[test]
    fn token_lives_for_the_whole_ttl_after_each_use() {
        let tokens = SimpleTokens::new(secs(1));
        let token = tokens.assign("abc", 1, &"ann".into(), secs(0));
        for now in [400, 1400, 1500, 2500].map(Duration::from_millis) {
            assert!(tokens.lookup(&token, now).is_some(), "{now:?}");
        }
    }

    #[test]
    fn tokens_of_one_user_are_invalidated_together() {
        let tokens = SimpleTokens::new(TTL);
        let ann = [1, 2].map(|index| tokens.assign("a", index, &"ann".into(), secs(0)));
        let bob = tokens.assign("b", 3, &"bob".into(), secs(0));
        tokens.drop_user("ann");
        assert!(
            ann.iter()
                .all(|token| tokens.lookup(token, secs(1)).is_none())
        );
        assert!(tokens.lookup(&bob, secs(1)).is_some());
        let again = tokens.assign("a", 4, &"ann".into(), secs(1));
        assert!(tokens.lookup(&again, secs(1)).is_some());
        tokens.sweep(secs(1));
        assert_eq!(tokens.len(), 2);
        tokens.drop_all();
        assert!(tokens.lookup(&again, secs(1)).is_none());
        assert!(tokens.lookup(&bob, secs(1)).is_none());
        tokens.sweep(secs(1));
        assert!(tokens.is_empty());
    }

    #[test]
    fn evicts_tokens_closest_to_expiry_when_full() {
        let tokens = SimpleTokens::with_capacity(TTL, 16 * 32);
        let user: Arc<str> = "ann".into();
        let all: Vec<String> = (0..1000)
            .map(|index| tokens.assign("a", index, &user, secs(index)))
            .collect();
        assert!(tokens.len() <= 16 * 32);
        for token in &all[900..] {
            assert!(tokens.lookup(token, secs(1000)).is_some(), "{token}");
        }
        assert!(tokens.lookup(&all[0], secs(100)).is_none());
    }
}
