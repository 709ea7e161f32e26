//! Recognizes an apply by a `barque` command that may know neither pins nor shipped images.
//!
//! The commands of 0.3.0 and 0.4.0 name no version, and their applies look alike. But before 0.4.0 applies a Compose
//! project, pins or ships, it calls an image route on the same connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::header::USER_AGENT;
use http::request::Parts;

/// Whether a connection has called an image route.
#[derive(Default)]
pub struct ImageCalls(AtomicBool);

impl ImageCalls {
    pub fn observe(&self, path: &str) {
        if path.starts_with("/barque/v1/images") {
            self.0.store(true, Ordering::Relaxed);
        }
    }
}

pub fn may_predate_images(request: &Parts) -> bool {
    let headers = &request.headers;
    let is_command = !headers.contains_key(USER_AGENT)
        && headers.contains_key("idempotency-key")
        && request.uri.query().is_some_and(|query| query.contains("fieldValidation=Strict"));
    is_command
        && !headers.contains_key("barque-version")
        && request.extensions.get::<Arc<ImageCalls>>().is_some_and(|calls| !calls.0.load(Ordering::Relaxed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_commands_and_other_clients_are_told_apart() {
        for (earlier, header, expected) in [
            ("/api", "accept", true),
            ("/barque/v1/images/defaults", "accept", false),
            ("/api", "barque-version", false),
            ("/api", "user-agent", false),
        ] {
            let calls = Arc::new(ImageCalls::default());
            calls.observe(earlier);
            let request = http::Request::post("/barque/v1/apply?fieldValidation=Strict").extension(calls);
            let request = request.header("idempotency-key", "a").header(header, "b").body(()).unwrap();
            assert_eq!(may_predate_images(&request.into_parts().0), expected, "{earlier} {header}");
        }
    }
}
