//! Which JSON Web Tokens admit a replicated request.

use serde::{Deserialize, Serialize};

use super::features::ValidationErrors;
use super::proxy::{check_endpoint, is_identity_header};
use super::tls::Tls;

/// The settings of one class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Jwt {
    /// The `aud` claim must have one of these.
    pub audiences: Vec<String>,
    /// See [`Jwt::allows`].
    pub subjects: Vec<String>,
    /// The `iss` claim. `None` selects the ServiceAccount tokens of the pod's cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// The URL of the issuer's keys. `None` selects OpenID Connect discovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// Certificates for the issuer's servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// See [`Jwt::header`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject_header: Option<String>,
}

impl Jwt {
    /// The name of the header in which a command carries the subject.
    pub fn header(&self) -> &str {
        self.subject_header.as_deref().unwrap_or("X-Forwarded-User")
    }

    /// Returns whether `subjects` has this subject, or a prefix of it that is followed by `*`.
    pub fn allows(&self, subject: &str) -> bool {
        self.subjects.iter().any(|allowed| match allowed.strip_suffix('*') {
            Some(prefix) => subject.starts_with(prefix),
            None => allowed == subject,
        })
    }

    pub(super) fn check(&self, errors: &mut ValidationErrors) {
        let subjects = "authorize.jwt.subjects";
        for (field, values) in [("authorize.jwt.audiences", &self.audiences), (subjects, &self.subjects)] {
            let is_valid = !values.is_empty() && !values.iter().any(String::is_empty);
            errors.require(is_valid, field, "must list at least one value, and no empty one");
        }
        for subject in &self.subjects {
            let prefix = subject.strip_suffix('*').unwrap_or(subject);
            errors.require(!prefix.contains('*'), subjects, "may have * only at the end of a value");
            errors.require(
                self.issuer.is_some() || is_service_account(subject),
                subjects,
                &format!(
                    "must be system:serviceaccount:NAMESPACE:NAME unless issuer is set, not {subject:?}"
                ),
            );
        }
        match (&self.issuer, &self.jwks_url) {
            (Some(_), Some(url)) => check_endpoint(errors, "authorize.jwt.jwksUrl", url, self.tls.as_ref()),
            (Some(issuer), None) => _ = errors.url("authorize.jwt.issuer", issuer, "http", self.tls.as_ref()),
            (None, url) => {
                errors.require(url.is_none(), "authorize.jwt.jwksUrl", "requires issuer");
                errors.require(self.tls.is_none(), "authorize.tls", "requires url or jwt.issuer");
            }
        }
        errors.require(
            is_identity_header(&self.header().to_ascii_lowercase()),
            "authorize.jwt.subjectHeader",
            &format!("must not be {}", self.header()),
        );
    }
}

fn is_service_account(pattern: &str) -> bool {
    let name = pattern.strip_prefix("system:serviceaccount:");
    pattern == "*" || name.is_some_and(|name| name.contains([':', '*']))
}
