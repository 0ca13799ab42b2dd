//! Limits which commands a class receives. Every replica must decide alike, so changing this needs a new protocol level.
//!
//! A class always receives its own clients' commands. A filter can take effect while a command is on its way into the
//! log, so a command names the class that proposed it even if no class has a filter yet.

use serde::{Deserialize, Serialize};

use crate::attributes::{TYPE_COMMAND, TYPE_HTTP};
use crate::command::Command;
use crate::pattern::may_match;
use crate::spelling::may_reach;

/// What a class receives besides its own clients' commands and the events that subscriptions address to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Receive {
    /// The commands with one of these types.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<String>,
    /// The HTTP requests that match one of these rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<ReceiveRule>,
    /// The rules match every [spelling](crate::spelling) of a path.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub any_spelling: bool,
}

/// Selects HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ReceiveRule {
    /// HTTP methods. Empty selects all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// Path prefix. See [`may_match`].
    pub path_prefix: String,
}

impl Receive {
    /// Returns whether `command` has one of the types, or matches one of the rules.
    pub fn selects(&self, command: &Command) -> bool {
        let request =
            command.request.as_ref().map(|request| (request.method.as_str(), request.target.as_str()));
        let default_type = if request.is_some() { TYPE_HTTP } else { TYPE_COMMAND };
        self.matches(command.kind.as_deref().unwrap_or(default_type), request)
    }

    /// Like [`Self::selects`], for a command's type and its request's method and target.
    pub fn matches(&self, kind: &str, request: Option<(&str, &str)>) -> bool {
        if self.types.iter().any(|listed| listed == kind) {
            return true;
        }
        let Some((method, target)) = request else { return false };
        let path = target.split('?').next().unwrap_or_default();
        let matches_path = if self.any_spelling { may_reach } else { may_match };
        self.rules.iter().any(|rule| rule.has_method(method) && matches_path(&rule.path_prefix, path))
    }
}

impl ReceiveRule {
    pub(crate) fn has_method(&self, method: &str) -> bool {
        self.methods.is_empty() || self.methods.iter().any(|listed| listed.eq_ignore_ascii_case(method))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderMap, HeaderValue};

    use super::*;
    use crate::entry::Body;
    use crate::{proposal, record};

    #[test]
    fn a_type_or_any_rule_selects_a_command() {
        let receive: Receive = serde_json::from_str(
            r#"{"types": ["sale"], "rules": [{"methods": ["PUT"], "pathPrefix": "/a/{id}/b"}, {"pathPrefix": "/c"}]}"#,
        )
        .unwrap();
        for (kind, request, expected) in [
            ("sale", None, true),
            ("sale", Some(("GET", "/")), true),
            ("sales", None, false),
            (TYPE_HTTP, Some(("put", "/a/7/b?x=1")), true),
            (TYPE_HTTP, Some(("POST", "/a/7/b")), false),
            (TYPE_HTTP, Some(("POST", "/c/d")), true),
            (TYPE_HTTP, Some(("POST", "/cd?/c")), false),
        ] {
            assert_eq!(receive.matches(kind, request), expected, "{kind} {request:?}");
            assert!(!Receive::default().matches(kind, request));
        }
    }

    #[test]
    fn another_spelling_of_a_path_is_received_only_with_the_setting() {
        let mut receive: Receive = serde_json::from_str(r#"{"rules": [{"pathPrefix": "/limits"}]}"#).unwrap();
        assert!(!receive.matches(TYPE_HTTP, Some(("PUT", "/L%69mits"))));
        receive.any_spelling = true;
        assert!(receive.matches(TYPE_HTTP, Some(("PUT", "/L%69mits"))));
    }

    #[test]
    fn the_proposing_class_is_in_a_header_that_older_sidecars_ignore_and_clients_cannot_set() {
        let mut command = Command::default();
        let mut expected = record::encode_command(&command);
        expected.headers.push(("decree-proposer".into(), Some("rules".into())));
        command.set_proposing_class("rules".into());
        assert_eq!(record::encode_command(&command), expected);
        assert_eq!(record::decode(&expected), Body::Command(command));

        let mut headers = HeaderMap::new();
        headers.insert("decree-proposer", HeaderValue::from_static("rules"));
        assert_eq!(proposal::from_http(&headers, Bytes::new()), Ok(Command::default()));
        headers.insert("ce-decreeproposer", HeaderValue::from_static("rules"));
        assert!(matches!(proposal::from_http(&headers, Bytes::new()), Err(proposal::Error::Reserved(_))));
    }
}
