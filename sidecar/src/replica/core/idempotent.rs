//! Decides from the settings whether a command is safe to deliver twice. Ambiguous requests are not.

use decree_wire::command::{Command, Request};
use decree_wire::path::{is_under, may_be_under};
use decree_wire::settings::{ClassSettings, IdempotentRule};

use crate::util::METHOD_OVERRIDES;

/// Whether `command` may be delivered twice.
pub(super) fn idempotent(command: &Command, class: &ClassSettings) -> bool {
    class.idempotent
        || command.request.as_ref().is_some_and(|request| allowed(request, &class.idempotent_rules))
}

fn allowed(request: &Request, rules: &[IdempotentRule]) -> bool {
    let Some(path) = unambiguous_path(request) else { return false };
    // Match non-idempotent rules as loosely as any server might route the path.
    let applies = |rule: &IdempotentRule| match rule.idempotent {
        true => is_under(&rule.path_prefix, path),
        false => may_be_under(&rule.path_prefix, path),
    };
    let matches = |rule: &&IdempotentRule| rule.methods.contains(&request.method) && applies(rule);
    rules.iter().find(matches).is_some_and(|rule| rule.idempotent)
}

/// Returns the path, unless servers could interpret the path or the method differently.
fn unambiguous_path(request: &Request) -> Option<&str> {
    let path = request.target.split(['?', '#']).next().unwrap_or_default();
    let odd = path.contains(['%', '\\', ';']) || path.contains("//") || path.contains("/.");
    let overridden = request.headers.iter().any(|(name, _)| METHOD_OVERRIDES.contains(&name.as_str()));
    (!odd && !overridden).then_some(path)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn request(method: &str, target: &str) -> Command {
        let request = Request { method: method.into(), target: target.into(), headers: vec![] };
        Command { request: Some(request), ..Command::default() }
    }

    fn class() -> ClassSettings {
        let rule = |path_prefix: &str, idempotent| IdempotentRule {
            methods: vec!["PUT".into()],
            path_prefix: path_prefix.into(),
            idempotent,
        };
        let idempotent_rules = vec![rule("/data/count", false), rule("/data/", true)];
        ClassSettings { idempotent_rules, ..ClassSettings::default() }
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        for (method, target, expected) in [
            ("PUT", "/data/x?y=/..", true),
            ("PUT", "/data", true),
            ("PUT", "/data/count", false),
            ("PUT", "/data/count/er", false),
            ("PUT", "/data/counter", true),
            ("PUT", "/data/count.json", false),
            ("POST", "/data/x", false),
            ("PUT", "/other", false),
        ] {
            assert_eq!(idempotent(&request(method, target), &class()), expected, "{method} {target}");
        }
        assert!(!idempotent(&Command::default(), &class()));
        let whole = ClassSettings { idempotent: true, ..ClassSettings::default() };
        assert!(idempotent(&Command::default(), &whole));
    }

    #[test]
    fn an_ambiguous_path_or_method_is_not_idempotent() {
        for target in
            ["/data/%63ount", "/data/x/../count", "/data//count", "/data/a\\..\\count", "/data/x;/count"]
        {
            assert!(!idempotent(&request("PUT", target), &class()), "{target}");
        }
        let mut overridden = request("PUT", "/data/x");
        if let Some(request) = &mut overridden.request {
            request.headers.push(("x-http-method-override".into(), Bytes::from_static(b"POST")));
        }
        assert!(!idempotent(&overridden, &class()));
    }
}
