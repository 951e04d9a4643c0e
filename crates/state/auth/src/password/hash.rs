//! bcrypt password hashes.

use aws_lc_rs::{constant_time, digest};
use base64::alphabet;
use base64::engine::general_purpose::{self, GeneralPurpose, GeneralPurposeConfig};
use base64::engine::{DecodePaddingMode, Engine as _};

/// Maximum password length that bcrypt accepts, in bytes.
pub const MAX_PASSWORD_BYTES: usize = 72;

const SALT_BYTES: usize = 16;
const ENCODED_SALT_LEN: usize = 22;
/// Number of digest bytes kept. For historical reasons bcrypt drops the last one.
const DIGEST_BYTES: usize = 23;
/// Minimum length of a hash string.
const MIN_HASH_LEN: usize = 59;

/// Base64 with bcrypt's alphabet. Like Go's decoder, it accepts non-zero trailing bits.
const BCRYPT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::BCRYPT,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone)
        .with_decode_allow_trailing_bits(true),
);

/// The bcrypt work factor: a hash takes `2^cost` rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost(u32);

impl Cost {
    const DEFAULT: u32 = 10;
    const MIN: u32 = 4;
    const MAX: u32 = 31;

    /// Validates a `--bcrypt-cost` value. A value below 4 or above 31 becomes 10, with a warning.
    pub fn new(cost: u32) -> Self {
        if (Self::MIN..=Self::MAX).contains(&cost) {
            return Self(cost);
        }
        tracing::warn!(
            "min-cost" = Self::MIN,
            "max-cost" = Self::MAX,
            "default-cost" = Self::DEFAULT,
            "given-cost" = cost,
            "use default bcrypt cost instead of the invalid given cost"
        );
        Self::default()
    }
}

impl Default for Cost {
    fn default() -> Self {
        Self(Self::DEFAULT)
    }
}

/// A password that cannot be hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// The password is longer than [`MAX_PASSWORD_BYTES`].
    #[error("bcrypt: password length exceeds 72 bytes")]
    TooLong,
}

impl From<HashError> for api::Error {
    fn from(error: HashError) -> Self {
        Self::other(api::Code::Unknown, error.to_string())
    }
}

/// Hashes a password into a bcrypt string with the prefix `$2a$`. This takes about 70 ms of CPU at
/// the default cost. The salt must be random.
pub fn hash(password: &str, cost: Cost, salt: [u8; SALT_BYTES]) -> Result<String, HashError> {
    if password.len() > MAX_PASSWORD_BYTES {
        return Err(HashError::TooLong);
    }
    Ok(hash_truncated(password, cost, salt))
}

/// Hashes the first [`MAX_PASSWORD_BYTES`] of a password, as etcd did before 3.5.
pub(crate) fn hash_truncated(password: &str, cost: Cost, salt: [u8; SALT_BYTES]) -> String {
    let hash = digest_of(password.as_bytes(), cost.0, salt);
    format!("$2a${:02}${}{hash}", cost.0, BCRYPT_BASE64.encode(salt))
}

/// Returns whether a password matches the hash. As in Go, only its first 72 bytes count. A
/// malformed or empty hash matches no password.
pub fn verify(password: &str, hash: &[u8]) -> bool {
    let Some((cost, salt, expected)) = parse(hash) else {
        return false;
    };
    let computed = digest_of(password.as_bytes(), cost, salt);
    constant_time::verify_slices_are_equal(computed.as_bytes(), expected).is_ok()
}

/// Returns a short prefix of a password that [`verify`] treats like the whole.
pub fn significant_part(password: &str) -> &str {
    &password[..password.ceil_char_boundary(MAX_PASSWORD_BYTES)]
}

/// Returns the encoded bcrypt digest. The hashed key includes the password's terminating zero byte.
fn digest_of(password: &[u8], cost: u32, salt: [u8; SALT_BYTES]) -> String {
    let mut key = Vec::with_capacity(MAX_PASSWORD_BYTES);
    key.extend(password.iter().copied().chain([0]).take(MAX_PASSWORD_BYTES));
    let output = bcrypt::bcrypt(cost, salt, &key);
    key.fill(0);
    BCRYPT_BASE64.encode(&output[..DIGEST_BYTES])
}

/// Parses `$2[minor]$<cost>$<salt><digest>` into cost, salt and encoded digest.
fn parse(text: &[u8]) -> Option<(u32, [u8; SALT_BYTES], &[u8])> {
    if text.len() < MIN_HASH_LEN {
        return None;
    }
    let rest = text.strip_prefix(b"$2")?;
    let rest = if rest[0] == b'$' {
        &rest[1..]
    } else {
        rest[1..].strip_prefix(b"$")?
    };
    let (cost, rest) = rest.split_at_checked(2)?;
    let cost: u32 = std::str::from_utf8(cost).ok()?.parse().ok()?;
    let (salt, hash) = rest
        .strip_prefix(b"$")?
        .split_at_checked(ENCODED_SALT_LEN)?;
    let salt = BCRYPT_BASE64.decode(salt).ok()?.try_into().ok()?;
    (Cost::MIN..=Cost::MAX)
        .contains(&cost)
        .then_some((cost, salt, hash))
}

/// Encodes a hash string as base64, the form that requests carry.
pub fn wrap_hash(hash: &str) -> String {
    general_purpose::STANDARD.encode(hash)
}

/// Decodes a request's hash, which a client can supply. Like Go's decoder, this ignores line breaks
/// and trailing bits; otherwise only etcd members would apply the entry.
pub(crate) fn unwrap_hash(text: &str) -> Option<bytes::Bytes> {
    let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let engine = GeneralPurpose::new(&alphabet::STANDARD, config);
    let decoded = engine.decode(text.replace(['\r', '\n'], ""));
    decoded.ok().map(Into::into)
}

/// Derives a salt for a plaintext password in the log, so that all members store the same hash. A
/// predictable salt adds little risk, since an attacker who can read the log already has the
/// password.
pub(crate) fn derived_salt(username: &str, index: u64) -> [u8; SALT_BYTES] {
    let mut context = digest::Context::new(&digest::SHA256);
    context.update(&index.to_be_bytes());
    context.update(username.as_bytes());
    let mut salt = [0; SALT_BYTES];
    salt.copy_from_slice(&context.finish().as_ref()[..SALT_BYTES]);
    salt
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test vectors from jBCrypt and crypt_blowfish.
    #[test]
    fn matches_reference_test_vectors() {
        for (password, text) in [
            (
                "",
                "$2a$06$DCq7YPn5Rq63x1Lad4cll.TV4S6ytwfsfvkgY8jIucDrjc8deX1s.",
            ),
            (
                "a",
                "$2a$06$m0CrhHm10qJ3lXRY.5zDGO3rS2KdeeWLuGmsfGlMfOxih58VYVfxe",
            ),
            (
                "abc",
                "$2a$06$If6bvum7DFjUnE9p2uDeDu0YHzrHM6tf.iqN8.yx.jNN1ILEf7h0i",
            ),
            (
                "U*U",
                "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW",
            ),
            (
                "U*U",
                "$2y$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW",
            ),
        ] {
            assert!(verify(password, text.as_bytes()), "{text}");
            assert!(!verify("b", text.as_bytes()));
            let (cost, salt, _) = parse(text.as_bytes()).unwrap();
            let own = hash(password, Cost(cost), salt).unwrap();
            assert_eq!(own, text.replace("$2y$", "$2a$"));
        }
    }

    #[test]
    fn malformed_hash_matches_no_password() {
        let good = hash("x", Cost(4), [7; 16]).unwrap();
        assert!(verify("x", good.as_bytes()));
        for bad in [
            String::new(),
            good[..58].to_owned(),
            format!("{good}."),
            good.replace("$2a$04$", "$2a$03$"),
            good.replace("$2a$04$", "$2a$32$"),
            good.replace("$2a$04$", "$2a$4$$"),
            good.replace("$2a$", "$1a$"),
            good.replace("$2a$", "$2aa$"),
            "$".repeat(70),
        ] {
            assert!(!verify("x", bad.as_bytes()), "{bad}");
        }
    }

    #[test]
    fn long_passwords_are_rejected_when_set_and_truncated_when_checked() {
        let longest = "x".repeat(72);
        let hash_text = hash(&longest, Cost(4), [1; 16]).unwrap();
        assert!(verify(&longest, hash_text.as_bytes()));
        let longer = format!("{longest}y");
        assert_eq!(hash(&longer, Cost(4), [1; 16]), Err(HashError::TooLong));
        assert!(verify(&longer, hash_text.as_bytes()));
        assert!(!verify(&longest[1..], hash_text.as_bytes()));
    }

    #[test]
    fn a_cost_out_of_range_becomes_the_default() {
        let costs = [0, 3, 4, 31, 32].map(|cost| Cost::new(cost).0);
        assert_eq!(costs, [10, 10, 4, 31, 10]);
    }
}
