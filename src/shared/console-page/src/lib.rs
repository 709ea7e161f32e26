//! The web console: a page, its scripts and its looks, embedded in the binary.
//!
//! Everybody may load it: it holds nothing but itself. Whatever it shows it
//! asks the API for, with the token of whoever sits before it; a strict
//! content security policy keeps everything else out.
//!
//! Masters and `barque console` both serve it, so it is a crate below both.

use http::header::{
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};
use http::{HeaderMap, Response};

/// Only what comes from here, and no inline scripts. xterm.js needs inline styles, which
/// can load nothing from elsewhere.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const LOOKS: &str = "text/css; charset=utf-8";
const IMAGE: &str = "image/svg+xml";
const TEXT: &str = "text/plain; charset=utf-8";

/// File name, content type, content.
const ASSETS: &[(&str, &str, &str)] = &[
    ("", HTML, include_str!("index.html")),
    ("actions.js", SCRIPT, include_str!("actions.js")),
    ("api.js", SCRIPT, include_str!("api.js")),
    ("app.js", SCRIPT, include_str!("app.js")),
    ("backups.js", SCRIPT, include_str!("backups.js")),
    ("chart-data.js", SCRIPT, include_str!("chart-data.js")),
    ("chart-plot.js", SCRIPT, include_str!("chart-plot.js")),
    ("charts.js", SCRIPT, include_str!("charts.js")),
    ("claims.js", SCRIPT, include_str!("claims.js")),
    ("deletion-data.js", SCRIPT, include_str!("deletion-data.js")),
    ("deletion.js", SCRIPT, include_str!("deletion.js")),
    ("diff.js", SCRIPT, include_str!("diff.js")),
    ("discovery.js", SCRIPT, include_str!("discovery.js")),
    ("dom.js", SCRIPT, include_str!("dom.js")),
    ("drain.js", SCRIPT, include_str!("drain.js")),
    ("editor.js", SCRIPT, include_str!("editor.js")),
    ("failovers.js", SCRIPT, include_str!("failovers.js")),
    ("health.js", SCRIPT, include_str!("health.js")),
    ("kinds.js", SCRIPT, include_str!("kinds.js")),
    ("libraries.js", SCRIPT, include_str!("libraries.js")),
    ("log-lines.js", SCRIPT, include_str!("log-lines.js")),
    ("log-session.js", SCRIPT, include_str!("log-session.js")),
    ("log-source.js", SCRIPT, include_str!("log-source.js")),
    ("log-text.js", SCRIPT, include_str!("log-text.js")),
    ("log-window.js", SCRIPT, include_str!("log-window.js")),
    ("logs.js", SCRIPT, include_str!("logs.js")),
    ("manifest-changes.js", SCRIPT, include_str!("manifest-changes.js")),
    ("manifest-checks.js", SCRIPT, include_str!("manifest-checks.js")),
    ("manifest-route.js", SCRIPT, include_str!("manifest-route.js")),
    ("manifest-text.js", SCRIPT, include_str!("manifest-text.js")),
    ("manifest-view.js", SCRIPT, include_str!("manifest-view.js")),
    ("manifests.js", SCRIPT, include_str!("manifests.js")),
    ("nodes.js", SCRIPT, include_str!("nodes.js")),
    ("overview.js", SCRIPT, include_str!("overview.js")),
    ("parts.js", SCRIPT, include_str!("parts.js")),
    ("pods.js", SCRIPT, include_str!("pods.js")),
    ("problems.js", SCRIPT, include_str!("problems.js")),
    ("release-actions.js", SCRIPT, include_str!("release-actions.js")),
    ("release-api.js", SCRIPT, include_str!("release-api.js")),
    ("release-problems.js", SCRIPT, include_str!("release-problems.js")),
    ("release-revisions.js", SCRIPT, include_str!("release-revisions.js")),
    ("release-volumes.js", SCRIPT, include_str!("release-volumes.js")),
    ("releases.js", SCRIPT, include_str!("releases.js")),
    ("resources.js", SCRIPT, include_str!("resources.js")),
    ("search-index.js", SCRIPT, include_str!("search-index.js")),
    ("search-match.js", SCRIPT, include_str!("search-match.js")),
    ("search.js", SCRIPT, include_str!("search.js")),
    ("services.js", SCRIPT, include_str!("services.js")),
    ("session.js", SCRIPT, include_str!("session.js")),
    ("shell.js", SCRIPT, include_str!("shell.js")),
    ("sorting.js", SCRIPT, include_str!("sorting.js")),
    ("sources.js", SCRIPT, include_str!("sources.js")),
    ("state.js", SCRIPT, include_str!("state.js")),
    ("status.js", SCRIPT, include_str!("status.js")),
    ("terminations.js", SCRIPT, include_str!("terminations.js")),
    ("timeline.js", SCRIPT, include_str!("timeline.js")),
    ("units.js", SCRIPT, include_str!("units.js")),
    ("views.js", SCRIPT, include_str!("views.js")),
    ("workloads.js", SCRIPT, include_str!("workloads.js")),
    ("yaml-editor.js", SCRIPT, include_str!("yaml-editor.js")),
    ("charts.css", LOOKS, include_str!("charts.css")),
    ("logs.css", LOOKS, include_str!("logs.css")),
    ("manifests.css", LOOKS, include_str!("manifests.css")),
    ("release.css", LOOKS, include_str!("release.css")),
    ("search.css", LOOKS, include_str!("search.css")),
    ("style.css", LOOKS, include_str!("style.css")),
    ("icon.svg", IMAGE, include_str!("icon.svg")),
];

/// Unmodified third-party files; `vendor/ORIGINS` has their versions and checksums.
const VENDORED: &[(&str, &str, &str)] = &[
    ("anser.js", SCRIPT, ANSER),
    ("codemirror.css", LOOKS, include_str!("../vendor/codemirror.css")),
    ("codemirror.js", SCRIPT, include_str!("../vendor/codemirror.js")),
    ("codemirror-yaml.js", SCRIPT, include_str!("../vendor/codemirror-yaml.js")),
    ("jsdiff.js", SCRIPT, include_str!("../vendor/jsdiff.js")),
    ("uplot.css", LOOKS, include_str!("../vendor/uplot.css")),
    ("uplot.js", SCRIPT, include_str!("../vendor/uplot.js")),
    ("xterm.css", LOOKS, include_str!("../vendor/xterm.css")),
    ("xterm.js", SCRIPT, include_str!("../vendor/xterm.js")),
    ("xterm-fit.js", SCRIPT, include_str!("../vendor/xterm-fit.js")),
    ("licenses.txt", TEXT, LICENSES),
];

/// A CommonJS module, wrapped so that a browser can import it.
const ANSER: &str =
    concat!("const module = {};\n", include_str!("../vendor/anser.js"), "\nexport default module.exports;\n");

/// The notices that must accompany copies of those files, and so the binary.
const LICENSES: &str = concat!(
    include_str!("../vendor/libjs-codemirror.copyright"),
    "\n",
    include_str!("../vendor/libjs-xterm.copyright"),
    "\n",
    include_str!("../vendor/node-anser.copyright"),
    "\n",
    include_str!("../vendor/node-diff.copyright"),
    "\n",
    include_str!("../vendor/node-uplot.copyright"),
);

/// A file below `/console/`, with its security headers. The page has the empty name.
pub fn console_asset(name: &str) -> Option<Response<&'static str>> {
    let (_, content_type, content) = ASSETS.iter().chain(VENDORED).find(|(known, ..)| *known == name)?;
    let mut response = Response::new(*content);
    set(
        response.headers_mut(),
        &[
            (CONTENT_TYPE, content_type),
            (CONTENT_SECURITY_POLICY, POLICY),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (X_FRAME_OPTIONS, "DENY"),
            (REFERRER_POLICY, "no-referrer"),
        ],
    );
    Some(response)
}

fn set(headers: &mut HeaderMap, values: &[(HeaderName, &'static str)]) {
    for (name, value) in values {
        headers.insert(name.clone(), HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out files that are named somewhere and served nowhere, and
    /// markup that the policy forbids.
    #[test]
    fn the_page_is_whole_and_keeps_to_its_policy() {
        let page = ASSETS[0].2;
        for (file, _, text) in ASSETS {
            assert!(*file == "session.js" || !text.contains("localStorage"), "{file} stores data");
            for part in text.split("/console/").skip(1) {
                let name: String =
                    part.chars().take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-')).collect();
                assert!(console_asset(&name).is_some(), "/console/{name} is not served");
            }
            for part in text.split("from \"./").skip(1) {
                let name = part.split('"').next().unwrap_or_default();
                assert!(console_asset(name).is_some(), "{name} is not served");
            }
            for foreign in ["http://", "https://", "innerHTML", "insertAdjacentHTML", "sessionStorage"] {
                assert!(!text.replace("http://www.w3.org/2000/svg", "").contains(foreign), "{foreign}");
            }
        }
        for forbidden in ["<style", " style=", " onclick=", "<script>"] {
            assert!(!page.contains(forbidden), "{forbidden}");
        }
        let response = console_asset("").expect("the page");
        assert_eq!(response.headers()[CONTENT_SECURITY_POLICY], POLICY);
        assert!(POLICY.contains("script-src 'self';"), "{POLICY}");
        assert!(console_asset("../secret").is_none());
    }

    /// Keeps out edits of third-party code, which the next refresh would undo.
    #[test]
    fn vendored_files_match_their_origins() {
        let vendor = concat!(env!("CARGO_MANIFEST_DIR"), "/vendor");
        let mut check = std::process::Command::new("sha256sum");
        #[expect(clippy::disallowed_methods, reason = "the crate does not depend on the runner")]
        let output = check.args(["--check", "ORIGINS"]).env("LC_ALL", "C").current_dir(vendor).output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{report}");
        for (name, ..) in VENDORED.iter().filter(|(name, ..)| *name != "licenses.txt") {
            assert!(report.contains(&format!("{name}: OK")), "{name} is not in ORIGINS");
        }
    }
}
