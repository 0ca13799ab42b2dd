//! Decides per command which statuses are final and what the digest covers. Every replica must decide alike, so
//! changing this needs a new protocol level.

use crate::command::{Command, Request};
pub use crate::media_type::is_form;
use crate::pattern::may_match;
use crate::settings::{ClassSettings, DigestOf, OutcomeRule};

/// How one command's outcome is treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Treatment<'a> {
    /// What the digest covers.
    pub digest: DigestOf,
    /// Statuses that are outcomes, although they would otherwise be retried.
    pub final_statuses: &'a [u16],
}

impl ClassSettings {
    /// Returns how the outcome of `command` is treated.
    pub fn treatment(&self, command: &Command) -> Treatment<'_> {
        let mut treatment = Treatment { digest: self.digest, final_statuses: &self.final_statuses };
        if self.rules.is_empty() {
            return treatment;
        }
        let Some(request) = &command.request else { return treatment };
        let matched = self.matching_rule(request);
        if let Some(rule) = matched.map(|(index, _)| &self.rules[index]) {
            treatment.digest = rule.digest.unwrap_or(self.digest);
            if !rule.final_statuses.is_empty() {
                treatment.final_statuses = &rule.final_statuses;
            }
        }
        let is_precaution = !matched.is_some_and(|(_, is_exact)| is_exact)
            && request.method == "POST"
            && command.content_type.as_ref().is_some_and(|media| is_form(media.as_bytes()));
        // Such a form is usually a query, whose response may contain anything.
        if is_precaution && treatment.digest == DigestOf::Outcome {
            treatment.digest = DigestOf::Status;
        }
        treatment
    }

    /// The JSON pointers that the digest leaves out of the response to `command`.
    pub fn ignored_fields(&self, command: &Command) -> &[String] {
        let by_rule = &self.extensions.digest_ignore;
        if by_rule.is_empty() {
            return &[];
        }
        let request = command.request.as_ref();
        request.and_then(|request| by_rule.get(self.matching_rule(request)?.0)).map_or(&[], Vec::as_slice)
    }

    /// Returns whether nothing waits for the handler of `command` after its response.
    pub fn is_detached(&self, command: &Command) -> bool {
        let Some((hook, request)) = self.extensions.deterministic.as_ref().zip(command.request.as_ref())
        else {
            return false;
        };
        let path = || request.target.split('?').next().unwrap_or_default();
        hook.detached
            .iter()
            .any(|rule| rule.has_method(&request.method) && may_match(&rule.path_prefix, path()))
    }

    /// The index of the rule for `request`, and whether its method matches too.
    fn matching_rule(&self, request: &Request) -> Option<(usize, bool)> {
        let path = request.target.split('?').next().unwrap_or_default();
        let mut by_path =
            self.rules.iter().enumerate().filter(|(_, rule)| may_match(&rule.path_prefix, path));
        let has_method = |(_, rule): &(usize, &OutcomeRule)| {
            rule.methods.iter().any(|method| method.eq_ignore_ascii_case(&request.method))
        };
        let exact = by_path.clone().find(has_method).map(|(index, _)| (index, true));
        // Without an exact match, the request was ordered because it may override its method.
        exact.or_else(|| by_path.next().map(|(index, _)| (index, false)))
    }

    /// Returns whether any command contributes to the digest.
    pub fn has_digest(&self) -> bool {
        let rule_digests = self.rules.iter().filter_map(|rule| rule.digest);
        rule_digests.chain([self.digest]).any(|digest| digest != DigestOf::None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Request;

    const FORM: &str = "application/x-www-form-urlencoded";

    fn class() -> ClassSettings {
        serde_json::from_str(
            r#"{"digest": "Outcome", "maxAttempts": 1, "rules": [
                {"methods": ["POST"], "pathPrefix": "/v1/{id}/spend", "finalStatuses": [429]},
                {"methods": ["PUT"], "pathPrefix": "/v1/clock", "digest": "None"},
                {"methods": ["PUT"], "pathPrefix": "/v1/"}]}"#,
        )
        .unwrap()
    }

    fn command(method: &str, target: &str, content_type: &str) -> Command {
        let request = Request { method: method.into(), target: target.into(), headers: vec![] };
        Command { request: Some(request), content_type: Some(content_type.into()), ..Command::default() }
    }

    #[test]
    fn the_first_matching_rule_decides_and_a_precautionary_form_contributes_its_status() {
        for (method, target, content_type, digest, final_statuses) in [
            ("POST", "/v1/7/spend?x=1", FORM, DigestOf::Outcome, &[429][..]),
            ("PUT", "/v1/7/spend", FORM, DigestOf::Outcome, &[]),
            ("PUT", "/v1/clock", "text/plain", DigestOf::None, &[]),
            ("POST", "/v1/data?metrics=true", FORM, DigestOf::Status, &[]),
            ("POST", "/v1/data", "Multipart/Form-Data; boundary=x", DigestOf::Status, &[]),
            ("POST", "/v1/clock", FORM, DigestOf::None, &[]),
            ("POST", "/v1/data?_method=PUT", "text/plain", DigestOf::Outcome, &[]),
        ] {
            let expected = Treatment { digest, final_statuses };
            assert_eq!(
                class().treatment(&command(method, target, content_type)),
                expected,
                "{method} {target}"
            );
        }
    }

    #[test]
    fn settings_without_rules_treat_every_command_alike() {
        let stored = r#"{"digest":"Outcome","maxAttempts":1}"#;
        let old: ClassSettings = serde_json::from_str(stored).unwrap();
        let expected = Treatment { digest: DigestOf::Outcome, final_statuses: &[] };
        assert_eq!(old.treatment(&command("POST", "/v1/data", FORM)), expected);
        assert_eq!(serde_json::to_string(&old).unwrap(), stored);
    }
}
