//! Keeps a client's credentials out of the log, unless `replicate.storeHeaders` names them.
//!
//! A stored token would expire, and a replay must not fail because of that. With a hook, the application checks the
//! expiry at log time, so it is safe to replay a stored token.

use decree_wire::command::Command;
use decree_wire::document::capture::CaptureSettings;
use decree_wire::document::proxy::Proxy;

use crate::server::header_names::is_same_header;

/// They expire, which can break a replay, and everyone who reads the log could use them.
const STANDARD_HEADERS: [&str; 2] = ["authorization", "cookie"];

/// Removes the credentials that are not to be stored. Returns the names of their headers.
pub(super) fn remove(
    command: &mut Command,
    settings: &Proxy,
    capture_settings: &CaptureSettings,
) -> Vec<String> {
    let configured = || settings.authorize.iter().flat_map(|endpoint| &endpoint.credential_headers);
    let is_credential =
        |sent: &str| STANDARD_HEADERS.contains(&sent) || configured().any(|name| is_same_header(sent, name));
    let Some(request) = &mut command.request else { return Vec::new() };
    let removed =
        request.headers.extract_if(.., |(name, _)| is_credential(name) && !capture_settings.stores(name));
    let mut names: Vec<_> = removed.map(|(name, _)| name).collect();
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Request;
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_are_removed_unless_they_are_to_be_stored() {
        let settings = json!({"authorize": {"path": "/", "credentialHeaders": ["X-Key"]}});
        let settings = serde_json::from_value(settings).unwrap();
        for (stored, kept, removed) in [
            (json!([]), "x-other", "authorization cookie x-key x_key"),
            (json!(["Cookie", "X-KEY"]), "cookie x-key x-other cookie", "authorization x_key"),
        ] {
            let sent = ["cookie", "authorization", "x-key", "x_key", "x-other", "cookie"];
            let headers = sent.map(|name| (name.to_owned(), "secret".into())).into();
            let request = Request { method: "PUT".into(), target: "/".into(), headers };
            let mut command = Command { request: Some(request), ..Command::default() };
            let capture_settings = serde_json::from_value(json!({"storeHeaders": stored})).unwrap();
            assert_eq!(remove(&mut command, &settings, &capture_settings).join(" "), removed);
            assert!(!format!("{command:?}").contains("secret"), "header values must not reach a log line");
            let names: Vec<_> = command.request.unwrap().headers.into_iter().map(|(name, _)| name).collect();
            assert_eq!(names.join(" "), kept);
        }
    }
}
