//! Inspection of a member's v2 store through the v2 HTTP API.

use super::access::{Access, unexpected};
use super::facts::V2;

const KEYS_PATH: &str = "/v2/keys/?recursive=true";

/// Returns whether the member serves the v2 API, and what it holds.
pub async fn inspect(access: &Access, endpoint: &str) -> Result<V2, String> {
    let listing = access.get(endpoint, KEYS_PATH).await?;
    let keys = match (listing.status, count_keys(&listing.body)) {
        (404, _) => return Ok(V2::Off),
        (401, _) => return Err("v2 authentication hides the keys".to_owned()),
        (200, Some(0)) if listing.is_truncated => {
            return Err(format!("GET {KEYS_PATH}: the response is too large"));
        }
        (200, Some(keys)) => keys,
        _ => return Err(unexpected(KEYS_PATH, &listing)),
    };
    let has_auth = match has_auth(access, endpoint).await {
        Ok(has_auth) => has_auth,
        // The keys decide the check in any case.
        Err(_) if keys > 0 => false,
        Err(error) => return Err(error),
    };
    Ok(V2::Served { keys, has_auth })
}

async fn has_auth(access: &Access, endpoint: &str) -> Result<bool, String> {
    if access.get_json(endpoint, "/v2/auth/enable").await?["enabled"] == true {
        return Ok(true);
    }
    let users = access.get_json(endpoint, "/v2/auth/users").await?;
    Ok(users["users"].as_array().is_some_and(|all| !all.is_empty()))
}

/// Counts the keys in a recursive listing, which may be truncated and so is not parsed. Only keys
/// have a `value` field, and the pattern cannot occur in a JSON string, whose quotes are escaped.
/// Returns `None` if `body` is not a listing.
fn count_keys(body: &str) -> Option<usize> {
    let nodes = body.strip_prefix(r#"{"action":"get","node":"#)?;
    Some(nodes.matches(r#","value":"#).count())
}

#[cfg(test)]
mod tests {
    use super::count_keys;

    #[test]
    fn counts_keys_but_not_directories_or_lookalikes_in_values() {
        let start = r#"{"action":"get","node":{"dir":true,"nodes":[{"key":"/d","dir":true}"#;
        assert_eq!(count_keys(start), Some(0));
        let keys = r#",{"key":"/a","value":"{\"a\":1,\"value\":2}"},{"key":"/b","value":"cut o"#;
        assert_eq!(count_keys(&format!("{start}{keys}")), Some(2));
        assert_eq!(count_keys("<html>"), None);
    }
}
