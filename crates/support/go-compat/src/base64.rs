//! Base64 with the standard alphabet and padding, as in Go's `StdEncoding`.

use std::sync::LazyLock;

use base64::Engine as _;
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
use base64::engine::GeneralPurpose as Fastest;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
use base64::engine::Simd as Fastest;
use base64::engine::general_purpose::PAD;

/// The engine that writes padding, and requires it.
pub static BASE64: LazyLock<Fastest> = LazyLock::new(fastest_engine);

/// Returns this processor's fastest engine.
fn fastest_engine() -> Fastest {
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    return Fastest::standard(PAD);
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    Fastest::new(&base64::alphabet::STANDARD, PAD)
}

/// Appends `bytes` in Base64.
pub fn push_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let encoded = BASE64.encode_slice(bytes, &mut out[start..]);
    encoded.expect("there are four characters for every three bytes");
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn appends_padded_text_of_any_length() {
        let bytes = Vec::from_iter((0..=255).rev());
        for length in 0..bytes.len() {
            let mut out = b"=".to_vec();
            push_base64(&mut out, &bytes[..length]);
            let expected = STANDARD.encode(&bytes[..length]);
            assert_eq!(out, format!("={expected}").as_bytes());
        }
    }
}
