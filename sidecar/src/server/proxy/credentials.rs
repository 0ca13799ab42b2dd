//! Decides what becomes of a client's credentials. No I/O.
//!
//! Neither choice is safe by default. Without them, the application takes the client for a guest. In the log, everyone
//! who reads that could use them, and a replay could fail once they expire. So a write with credentials is refused, unless
//! the class's settings say which to do.

use decree_wire::command::Command;
use decree_wire::document::capture::{CREDENTIAL_HEADERS, CaptureSettings};
use decree_wire::document::proxy::Proxy;

use super::cookies;
use crate::server::header_names::is_same_header;

/// The settings that concern credentials.
#[derive(Clone, Copy)]
pub(super) struct Policy<'a> {
    pub(super) proxy: &'a Proxy,
    pub(super) capture: &'a CaptureSettings,
}

impl Policy<'_> {
    /// Whether the lowercase header `name` carries credentials.
    pub(super) fn is_credential(self, name: &str) -> bool {
        CREDENTIAL_HEADERS.iter().any(|usual| is_same_header(name, usual))
            || self.is_checked(name)
            || self.capture.stores(name)
    }

    /// Whether `authorize` checks the header, so that the application need not.
    fn is_checked(self, name: &str) -> bool {
        let Some(endpoint) = &self.proxy.authorize else {
            return self.capture.jwt.is_some() && name == "authorization";
        };
        matches!(name, "authorization" | "cookie")
            || endpoint.credential_headers.iter().any(|listed| is_same_header(name, listed))
    }

    fn drops(self, name: &str) -> bool {
        let is_listed = self.capture.drop_headers.iter().any(|listed| is_same_header(name, listed));
        (is_listed || self.is_checked(name)) && !self.capture.stores(name)
    }

    /// Removes the headers that are not to be stored. Returns the names of the credentials among them.
    ///
    /// # Errors
    /// Returns the names of the credentials that no setting covers.
    pub(super) fn apply(self, command: &mut Command) -> Result<Vec<String>, Vec<String>> {
        let mut dropped = Vec::new();
        let mut uncovered = Vec::new();
        let Some(request) = &mut command.request else { return Ok(dropped) };
        request.headers.retain(|(name, value)| {
            if self.capture.stores(name) || !self.is_credential(name) {
                return !self.drops(name);
            }
            let is_empty =
                value.is_empty() || name == "cookie" && cookies::of_application(value).next().is_none();
            if !is_empty {
                let names = if self.drops(name) { &mut dropped } else { &mut uncovered };
                names.push(name.clone());
            }
            false
        });
        for names in [&mut dropped, &mut uncovered] {
            names.sort();
            names.dedup();
        }
        if uncovered.is_empty() { Ok(dropped) } else { Err(uncovered) }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Request;
    use serde_json::{Value, json};

    use super::*;

    /// The names of the stored headers, or of those that cause a refusal.
    fn stored(settings: &Value, headers: &[(&str, &'static str)]) -> Result<String, String> {
        let proxy = serde_json::from_value(settings.clone()).unwrap();
        let capture = serde_json::from_value(settings.clone()).unwrap();
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
        let request = Request { method: "POST".into(), target: "/".into(), headers };
        let mut command = Command { request: Some(request), ..Command::default() };
        Policy { proxy: &proxy, capture: &capture }.apply(&mut command).map_err(|names| names.join(" "))?;
        Ok(command.request.unwrap().headers.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn each_credential_needs_a_setting_that_covers_it() {
        let all =
            [("authorization", "t"), ("cookie", "_ga=1; id=ann"), ("x-api-key", "k"), ("x-tenant", "a")];
        let jwt = json!({"audiences": ["a"], "subjects": ["s"]});
        for (settings, expected) in [
            (json!({}), Err("authorization cookie x-api-key")),
            (json!({"jwt": jwt}), Err("cookie x-api-key")),
            (json!({"authorize": {"path": "/"}}), Err("x-api-key")),
            (json!({"authorize": {"path": "/", "credentialHeaders": ["X-Api-Key"]}}), Ok("x-tenant")),
            (
                json!({"jwt": jwt, "storeHeaders": ["X-API-Key"], "dropHeaders": ["Cookie", "X-Tenant"]}),
                Ok("x-api-key"),
            ),
        ] {
            assert_eq!(
                stored(&settings, &all),
                expected.map(str::to_owned).map_err(str::to_owned),
                "{settings}"
            );
        }
    }

    #[test]
    fn the_cookies_of_analytics_and_balancers_are_dropped_and_another_spelling_is_no_way_around() {
        let none = json!({});
        assert_eq!(stored(&none, &[("cookie", "_ga=1; AWSALB=x"), ("authorization", "")]), Ok(String::new()));
        assert_eq!(stored(&none, &[("x_api_key", "k")]), Err("x_api_key".into()));
    }
}
