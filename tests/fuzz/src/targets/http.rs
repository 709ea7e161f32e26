//! What arrives at the API server: addresses, headers, tokens, frames,
//! protobuf; and the files that it reads.

use barque_apiserver::{decode_protobuf, decoders, encode_protobuf};
use barque_pipeline::audit::Policy;
use barque_pipeline::auth::TokenFile;
use barque_pipeline::auth::token::jwt::{PublicKey, SigningKey, Unverified};

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Paths and queries.
pub fn address(bytes: &[u8]) {
    let _ = text(bytes).map(decoders::address);
}

/// `continue` tokens.
pub fn continue_token(bytes: &[u8]) {
    let _ = text(bytes).map(decoders::continue_token);
}

/// Options of deletions.
pub fn delete_options(bytes: &[u8]) {
    let _ = serde_json::from_slice(bytes).map(|body| decoders::delete_options(&body));
}

/// `Accept` and `Content-Type`.
pub fn media_types(bytes: &[u8]) {
    let _ = decoders::media_types(bytes);
}

/// Frames of SPDY.
pub fn spdy(bytes: &[u8]) {
    let _ = decoders::spdy(bytes);
}

/// Frames of WebSockets.
pub fn websocket(bytes: &[u8]) {
    let _ = decoders::websocket(bytes);
}

/// Bodies in protobuf: what is written can be read.
pub fn protobuf(bytes: &[u8]) {
    if let Ok(object) = decode_protobuf(bytes)
        && let Ok(written) = encode_protobuf(&object)
    {
        let again = decode_protobuf(&written).expect("what was written can be read");
        assert_eq!(encode_protobuf(&again).expect("it was written before"), written);
    }
}

/// Bearer tokens: nothing is believed that no key has signed.
pub fn token(bytes: &[u8]) {
    let Some(token) = text(bytes).and_then(Unverified::parse) else { return };
    assert!(!token.is_signed_by(std::iter::empty()));
    let _ = token.text("sub");
}

/// Keys in PEM files and key sets.
pub fn pem(bytes: &[u8]) {
    let Some(text) = text(bytes) else { return };
    let _ = PublicKey::from_pem(text);
    let _ = SigningKey::from_pem(text);
    if let Some(key) = serde_json::from_str(text).ok().and_then(|value| PublicKey::from_jwk(&value)) {
        assert_eq!(PublicKey::from_jwk(&key.to_jwk()), Some(key));
    }
}

/// Files of static tokens.
pub fn token_file(bytes: &[u8]) {
    let _ = text(bytes).map(TokenFile::parse);
}

/// Audit policies.
pub fn audit_policy(bytes: &[u8]) {
    let _ = text(bytes).map(Policy::parse);
}
