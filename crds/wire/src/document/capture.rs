//! How a class turns HTTP requests into commands: which headers it stores, and which requests it exempts or enriches.

use http::HeaderName;
use serde::{Deserialize, Serialize};

use super::enrich::{self, Enrichment};
use super::features::ValidationErrors;
use super::jwt::Jwt;
use super::rule::Rule;
use crate::attributes::{HTTP_PREFIX, header, name};
use crate::digest_ignore::is_pointer;

/// The request headers that usually carry credentials.
pub const CREDENTIAL_HEADERS: [&str; 9] = [
    "Authorization",
    "Cookie",
    "X-Api-Key",
    "Api-Key",
    "Apikey",
    "X-Goog-Api-Key",
    "X-Api-Token",
    "X-Auth-Token",
    "X-Access-Token",
];

/// The settings of one class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CaptureSettings {
    /// Request headers that are stored with a command, although they carry credentials.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub store_headers: Vec<String>,
    /// Request headers that are removed from a command.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drop_headers: Vec<String>,
    /// Requests that change nothing, although their method is that of a write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pass_through: Vec<Rule>,
    /// The paths to which enrichments send a POST, which changes nothing either.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub enrichment_paths: Vec<String>,
    /// All rules of the class in order, each with its exceptions, enrichments and cancellations. If the class has
    /// other rules, nothing is exempt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<RuleExceptions>,
    /// Values for each command that is proposed through the local API.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub enrich: Vec<Enrichment>,
    /// Verifies each client's bearer token before its request is ordered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwt: Option<Jwt>,
    /// Gives each client a token for its last write, and makes its reads wait for that write.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_your_writes: bool,
}

/// A rule, the requests that it exempts, and the values that it adds to the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleExceptions {
    /// The rule, as in the class.
    #[serde(flatten)]
    pub rule: Rule,
    /// A request is exempt if any of these applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<Exception>,
    /// Values for each request that the rule orders.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub enrich: Vec<Enrichment>,
    /// What its requests cancel.
    #[serde(flatten)]
    pub cancellation: Cancellation,
}

/// When the requests of a rule cancel commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cancellation {
    /// Each request cancels the earlier unfinished commands of its key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancels: bool,
    /// That includes the commands of other callers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancels_any_caller: bool,
    /// A request's own command is canceled if its client has been gone for this long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancel_on_disconnect_ms: Option<u64>,
}

impl Cancellation {
    /// The longest [`Self::cancel_on_disconnect_ms`].
    pub const MAX_GRACE_MS: u64 = 3_600_000;
}

/// Selects requests that only read. Exactly one of `header` and `json` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exception {
    /// The name of a request header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// A JSON pointer to a string in the request's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json: Option<String>,
    /// The values that exempt a request.
    #[serde(rename = "in")]
    pub values: Vec<String>,
}

impl RuleExceptions {
    /// Pairs a rule with its exceptions.
    pub fn new(rule: Rule, except: Vec<Exception>) -> Self {
        Self { rule, except, enrich: Vec::new(), cancellation: Cancellation::default() }
    }
}

impl CaptureSettings {
    /// Returns whether `storeHeaders` names this header.
    pub fn stores(&self, name: &str) -> bool {
        self.store_headers.iter().any(|stored| stored.eq_ignore_ascii_case(name))
    }

    /// Returns whether `dropHeaders` names this header.
    pub fn drops(&self, name: &str) -> bool {
        self.drop_headers.iter().any(|dropped| dropped.eq_ignore_ascii_case(name))
    }

    /// Returns a message for each invalid enrichment, beginning with the field's name. `upstreams` are the names of the
    /// engine's upstreams.
    pub fn enrichment_errors(&self, upstreams: &[&str]) -> Vec<String> {
        let mut errors = ValidationErrors::default();
        enrich::check(&mut errors, "enrich", &self.enrich, upstreams);
        for (index, rule) in self.rules.iter().enumerate() {
            enrich::check(&mut errors, &format!("rules[{index}].enrich"), &rule.enrich, upstreams);
        }
        errors.0
    }

    /// Returns a message for each other validation error, beginning with the field's name under `replicate`.
    pub fn validation_errors(&self) -> Vec<String> {
        let mut errors = ValidationErrors::default();
        for name in &self.store_headers {
            check_header(&mut errors, "storeHeaders", name);
        }
        for name in &self.drop_headers {
            check_header(&mut errors, "dropHeaders", name);
            errors.require(
                !self.stores(name),
                "dropHeaders",
                &format!("cannot have {name:?}, which is in storeHeaders"),
            );
        }
        for Rule { methods, path_prefix } in &self.pass_through {
            let is_valid = !methods.is_empty() && path_prefix.starts_with('/');
            errors.require(is_valid, "passThrough", "needs methods, and a pathPrefix that begins with /");
        }
        if let Some(jwt) = &self.jwt {
            let field = "authorize.jwt.subjectHeader";
            jwt.check(&mut errors);
            check_header(&mut errors, field, jwt.header());
            errors.require(!self.stores(jwt.header()), field, "must not be in storeHeaders");
        }
        for RuleExceptions { cancellation, .. } in &self.rules {
            let is_complete = cancellation.cancels || !cancellation.cancels_any_caller;
            errors.require(is_complete, "rules[].cancelsAnyCaller", "needs cancels: true");
            let is_in_range = cancellation.cancel_on_disconnect_ms <= Some(Cancellation::MAX_GRACE_MS);
            errors.require(is_in_range, "rules[].cancelOnDisconnect", "must be at most 1h");
        }
        for Exception { header, json, values } in self.rules.iter().flat_map(|rule| &rule.except) {
            let field = "rules[].except[]";
            errors.require(
                header.is_some() != json.is_some(),
                field,
                "must have exactly one of header and json",
            );
            errors.require(!values.is_empty(), &format!("{field}.in"), "must list at least one value");
            if let Some(name) = header {
                check_header(&mut errors, &format!("{field}.header"), name);
            }
            if let Some(pointer) = json {
                let message = format!("must be a JSON pointer such as /method, not {pointer:?}");
                errors.require(is_pointer(pointer), &format!("{field}.json"), &message);
            }
        }
        errors.0
    }
}

/// Requires a header that can reach the application as the client sent it.
pub(super) fn check_header(errors: &mut ValidationErrors, field: &str, text: &str) {
    let why = match text.parse::<HeaderName>().as_ref().map(HeaderName::as_str) {
        Err(_) => "is not a valid header name",
        Ok(name) if header::NOT_DELIVERED.contains(&name) => {
            "applies only between the client and the sidecar"
        }
        Ok(name) if is_reserved(name) => "is reserved for Decree",
        Ok(_) => return,
    };
    errors.require(false, field, &format!("cannot have {text:?}, which {why}"));
}

fn is_reserved(header: &str) -> bool {
    header::is_reserved(header)
        || header.strip_prefix(HTTP_PREFIX).is_some_and(|attribute| attribute.starts_with(name::RESERVED))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn errors(value: Value) -> String {
        serde_json::from_value::<CaptureSettings>(value).unwrap().validation_errors().join("; ")
    }

    #[test]
    fn only_headers_that_a_delivery_can_carry_may_be_stored() {
        assert_eq!(errors(json!({"storeHeaders": ["Cookie", "authorization", "X-Api-Key"]})), "");
        for (name, why) in [
            ("Cookie, Authorization", "not a valid header name"),
            ("", "not a valid header name"),
            ("Connection", "only between the client and the sidecar"),
            ("Content-Length", "only between the client and the sidecar"),
            ("Proxy-Authorization", "only between the client and the sidecar"),
            ("Decree-Time", "reserved"),
            ("decree_seed", "reserved"),
            ("ce-decreeentropy", "reserved"),
        ] {
            let error = errors(json!({"storeHeaders": [name]}));
            assert!(error.starts_with("storeHeaders cannot have") && error.contains(why), "{error}");
        }
    }

    #[test]
    fn an_exception_has_one_selector_and_a_value() {
        let errors =
            |except| errors(json!({"rules": [{"methods": ["POST"], "pathPrefix": "/", "except": [except]}]}));
        assert_eq!(errors(json!({"json": "/method", "in": ["ping"]})), "");
        assert_eq!(errors(json!({"header": "Mcp-Method", "in": ["ping"]})), "");
        for (except, expected) in [
            (json!({"in": ["a"]}), "exactly one of"),
            (json!({"header": "a", "json": "/a", "in": ["a"]}), "exactly one of"),
            (json!({"header": "a"}), "at least one value"),
            (json!({"header": "a b", "in": ["a"]}), "not a valid header name"),
            (json!({"json": "/a~b", "in": ["a"]}), "must be a JSON pointer"),
        ] {
            assert!(errors(except.clone()).contains(expected), "{except}");
        }
    }
}
