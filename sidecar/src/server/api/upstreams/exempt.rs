//! Recognizes the calls that each process makes for itself, from generator 8 on. They are not recorded. No I/O.
//!
//! A process fetches its credentials and its downloads at its own time, so the replicas would not make the same calls.
//! A record would also put a token into the log.

use decree_wire::hook::hosts;
use serde_json::Value;
use url::{Url, form_urlencoded};

use crate::protocol::call_request::CallRequest;

/// A larger body is no request for a token.
const MAX_GRANT_BYTES: usize = 64 << 10;
const OWN_GRANTS: [&str; 2] = ["client_credentials", "urn:ietf:params:oauth:grant-type:jwt-bearer"];
/// These may work only once.
const USER_GRANTS: [&str; 2] = ["authorization_code", "refresh_token"];
/// What else gets a process's own credentials at a known host: grants, actions of AWS STS, and the ends of paths.
const HOST_GRANTS: [&str; 2] =
    ["urn:ietf:params:oauth:grant-type:token-exchange", "urn:ibm:params:oauth:grant-type:apikey"];
const STS_ACTIONS: [&str; 4] =
    ["AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity", "GetSessionToken"];
const TOKEN_PATHS: [&str; 4] = [":generateAccessToken", ":generateIdToken", ":signJwt", ":signBlob"];
/// The operations of AWS that read a secret, by the start of `X-Amz-Target`.
const SECRET_TARGETS: [&str; 3] =
    ["secretsmanager.GetSecretValue", "secretsmanager.BatchGetSecretValue", "AmazonSSM.GetParameter"];

/// An upstream that `is_declared` asks for records, so only a grant is exempt there.
pub(super) fn is_exempt(request: CallRequest<'_>, is_declared: bool) -> bool {
    let grant =
        parameter(request, "grant_type").or_else(|| parameter(request, "grantType")).unwrap_or_default();
    if OWN_GRANTS.contains(&grant.as_str()) {
        return true;
    }
    if is_declared || USER_GRANTS.contains(&grant.as_str()) {
        return false;
    }
    let url = request.origin.and_then(|origin| Url::parse(origin).ok());
    let host = url.as_ref().and_then(Url::host_str).unwrap_or_default().trim_matches(['[', ']']);
    let (path, _) = request.path_and_query();
    let is_for_process = || {
        request.is_read()
            || hosts::is_metadata(host)
            || HOST_GRANTS.contains(&grant.as_str())
            || TOKEN_PATHS.iter().any(|end| path.ends_with(end))
            || parameter(request, "Action").is_some_and(|action| STS_ACTIONS.contains(&action.as_str()))
    };
    hosts::serves_processes(host) && is_for_process() || reads_secret(request)
}

/// Whether it reads a secret from AWS or Vault, or gets the token of a GitHub App. Their hosts follow no pattern.
fn reads_secret(request: CallRequest<'_>) -> bool {
    let (path, _) = request.path_and_query();
    let is_vault_login = ["/v1/auth/kubernetes/login", "/v1/auth/approle/login"].contains(&path);
    is_vault_login
        || request.is_read() && request.headers.contains_key("x-vault-token")
        || SECRET_TARGETS.iter().any(|target| request.header("x-amz-target").starts_with(target))
        || path.contains("/app/installations/") && path.ends_with("/access_tokens")
}

/// A field of the query, or of a form or a JSON object in the body.
fn parameter(request: CallRequest<'_>, name: &str) -> Option<String> {
    let in_form = |form: &[u8]| {
        form_urlencoded::parse(form).find(|(found, _)| found == name).map(|(_, value)| value.into_owned())
    };
    let body = request.body;
    let may_have_it = body.len() <= MAX_GRANT_BYTES && memchr::memmem::find(body, name.as_bytes()).is_some();
    let in_body = match may_have_it.then(|| serde_json::from_slice::<Value>(body)) {
        Some(Ok(json)) => json[name].as_str().map(str::to_owned),
        Some(Err(_)) if request.is_form() || !request.headers.contains_key("content-type") => in_form(body),
        _ => None,
    };
    in_body.or_else(|| in_form(request.path_and_query().1.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::call_request::content::with_request;

    #[test]
    fn only_a_processs_own_credentials_and_downloads_are_exempt() {
        let jwt = "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion=a";
        for (line, body, if_declared, otherwise) in [
            ("POST https://shop/token", "grant_type=client_credentials&client_id=a", true, true),
            ("POST https://shop/token", r#"{"grant_type": "client_credentials"}"#, true, true),
            ("POST https://shop/token?grant_type=client_credentials", "", true, true),
            ("POST https://shop/token", jwt, true, true),
            ("POST https://oauth2.googleapis.com/token", "grant_type=refresh_token", false, false),
            ("GET https://login.example/token?grant_type=authorization_code", "", false, false),
            ("GET https://huggingface.co/m/config.json", "", false, true),
            ("POST https://huggingface.co/api/repos/create", "{}", false, false),
            ("POST https://auth.example/api/v2/users", "{}", false, false),
            ("PUT http://[fd00:ec2::254]/latest/api/token", "", false, true),
            ("POST https://sts.amazonaws.com/", "Action=AssumeRoleWithWebIdentity&Version=1", false, true),
            ("POST https://sqs.amazonaws.com/", "Action=AssumeRole", false, false),
            ("POST https://vault:8200/v1/auth/kubernetes/login", "{}", false, true),
            ("POST https://shop/pay", r#"{"note": "x&grant_type=client_credentials"}"#, false, false),
            ("GET https://shop/prices", "", false, false),
        ] {
            let found = with_request(line, &[], body, |request| {
                [true, false].map(|declared| is_exempt(request, declared))
            });
            assert_eq!(found, [if_declared, otherwise], "{line} {body}");
        }
    }
}
