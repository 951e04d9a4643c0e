//! Fuzz body for client tokens and `--auth-token` options, one per line.

use std::sync::OnceLock;
use std::time::Duration;

use auth::{Jwt, TokenConfig, TokenProvider, simple_token_index};

/// A time in 2027.
const NOW: Duration = Duration::from_hours(500_000);

/// Returns the provider whose key signed the seed tokens.
fn provider() -> &'static TokenProvider {
    static PROVIDER: OnceLock<TokenProvider> = OnceLock::new();
    PROVIDER.get_or_init(|| {
        let options = "jwt,sign-method=HS256,priv-key=key,ttl=5m";
        let config = TokenConfig::parse(options, NOW).expect("good options");
        let key = |_: &str| Ok(b"a key that nobody knows".to_vec());
        let provider = TokenProvider::new(config, key).expect("a good key");
        let signed = include_str!("../seeds/tokens/signed").trim_end();
        let good = provider.jwt().and_then(|jwt| jwt.verify(signed, NOW));
        assert!(good.is_some(), "what was signed with it is good");
        provider
    })
}

/// Checks that no token impersonates another user. Only tokens for alice were ever signed.
pub fn run(input: &[u8]) {
    let jwt = provider().jwt().expect("signed tokens");
    for line in input.split(|byte| *byte == b'\n') {
        let text = String::from_utf8_lossy(line);
        let _ = simple_token_index(&text);
        check(jwt, &text);
        if let Ok(config) = TokenConfig::parse(&text, NOW) {
            // Use the input as the content of the key files.
            let other = TokenProvider::new(config, |_| Ok(input.to_vec()));
            if let Ok(TokenProvider::Jwt(other)) = other {
                let _ = other.verify(&text, NOW);
            }
        }
    }
}

fn check(jwt: &Jwt, token: &str) {
    if let Some(info) = jwt.verify(token, NOW) {
        assert_eq!((&*info.username, info.revision), ("alice", 7), "{token}");
    }
}
