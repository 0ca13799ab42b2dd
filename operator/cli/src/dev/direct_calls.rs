//! Reports each address that commands call directly, with the flags that record the call or accept it.

use std::collections::BTreeSet;

use decree_crds::DecisionEngineSpec;
use decree_operator::model::reasons::Group;
use decree_wire::direct_call::{DirectCall, Kind};
use decree_wire::heartbeat::reason;
use decree_wire::hook::Capability;
use decree_wire::hook::route::Prefix;

use super::class::Class;
use super::console::{Topic, recap};
use super::correction;
use crate::client::sidecar::status::Status;

/// Limit on the addresses that one class reports in a run.
const MAX_REPORTED: usize = 20;

/// Takes the calls from the `statuses` of the class's agents, and reports the new addresses.
pub(super) fn update(class: &Class<'_>, statuses: &[Option<Status>], spec: &DecisionEngineSpec) {
    let hook = class.launch.settings.extensions.deterministic.as_ref();
    let can_route = hook.is_some_and(|hook| Capability::Routes.is_in(hook.generator));
    let mut reported = class.direct_addresses.borrow_mut();
    for (agent, status) in class.agents.iter().zip(statuses) {
        let Some(status) = status else { continue };
        agent.direct_calls.replace(status.direct_calls.clone());
        for call in &status.direct_calls {
            if reported.len() < MAX_REPORTED && reported.insert(call.address()) {
                let upstream =
                    spec.upstreams.iter().find(|upstream| Some(&upstream.name) == call.upstream.as_ref());
                let text = explain(call, upstream.map(|upstream| upstream.url.as_str()), can_route);
                class.announce(&text);
                recap().add(Group::Advice, Topic::Run, &text);
            }
        }
    }
}

/// What a replay check that has passed could not see, if commands make direct calls.
pub(super) fn describe_unchecked(class: &Class<'_>) -> Option<String> {
    let calls = class.agents.iter().flat_map(|agent| agent.direct_calls.borrow().clone());
    let addresses: BTreeSet<String> =
        calls.filter(|call| call.kind() != Kind::Refused).map(|call| call.address()).collect();
    (!addresses.is_empty()).then(|| {
        format!(
            "warning: each replay repeats the direct calls to {}, and the check cannot compare their effects. See {} \
             above.",
            Vec::from_iter(addresses).join(", "),
            reason::DIRECT_CALL
        )
    })
}

/// `url` is that of the call's upstream, if it has one.
fn explain(call: &DirectCall, url: Option<&str>, can_route: bool) -> String {
    let address = call.address();
    let accept = flag("--allow-direct", &address);
    let fact = format!("{}: {}", call.reason(), call.describe("copy"));
    let otherwise = format!("If it is harmless, or fetches credentials, pass {accept}.");
    let record = |prefix: &str| {
        format!(
            "run decree dev again with these flags. --reset deletes the log, so pass it once:\n  {} --reset",
            flag("--record", prefix)
        )
    };
    let edit = |name: &str| format!("make the application call http://{{api}}/v1/upstreams/{name} instead");
    let advice = match (call.kind(), call.origin()) {
        (Kind::Refused, _) => format!(
            "To have such an effect once, let a subscription send it (docs/how-to/direct-calls.md#other-protocols). If \
             repeating it is harmless, pass {accept}."
        ),
        (Kind::Cold, _) => {
            format!("If that fills a cache, and every copy gets the same data, pass {accept}.")
        }
        (Kind::Cached, _) => format!(
            "That host serves credentials or downloads, which each process needs for itself. To accept it, run decree \
             dev again with:\n  {accept}"
        ),
        (Kind::Missed { upstream, match_url }, _) => {
            format!("{} {otherwise}", call.explain_miss(upstream, match_url))
        }
        (Kind::Unmatched(name), origin) => {
            let cause = format!("It bypasses upstream {name}, so it is not recorded. {otherwise}");
            let prefix = url.and_then(|url| url.parse::<Prefix>().ok());
            match prefix.filter(|prefix| can_route && Some(prefix.origin()) == origin.as_deref()) {
                Some(prefix) => format!(
                    "{cause} Otherwise either {}, with --record {name}, or let it keep its URL. For that, add matchUrl to \
                     the upstream, or {}",
                    edit(name),
                    record(&prefix.to_string())
                ),
                None => format!("{cause} Otherwise {}, with --record {name}.", edit(name)),
            }
        }
        (Kind::Http, Some(origin)) if can_route => {
            format!("{otherwise} To make it only once, {}", record(&origin))
        }
        (Kind::Http, Some(origin)) => format!(
            "{otherwise} To make it only once, pass {} --record service, and {}. With generator 7, it could keep its URL.",
            flag("--upstream", &format!("service={origin}")),
            edit("service")
        ),
        (Kind::Http | Kind::Connection, _) => format!(
            "Only HTTP calls can be recorded. To have such an effect once, let a subscription send it \
             (docs/how-to/direct-calls.md#other-protocols). {otherwise}"
        ),
    };
    format!("{fact} {advice}")
}

fn flag(name: &str, value: &str) -> String {
    correction::join(&[name.into(), value.into()]).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::options::Options;
    use crate::dev::spec::LocalSpec;

    fn call(target: &str, upstream: Option<&str>) -> DirectCall {
        let mut call = DirectCall::parse(&format!("{target} POST /refunds")).unwrap();
        call.upstream = upstream.map(Into::into);
        call
    }

    /// The advice's line of flags, after checking that a run with the `existing` flags takes them.
    fn flags(advice: &str, existing: &[&str]) -> Vec<String> {
        let flags = shlex::split(advice.split_once('\n').unwrap_or_default().1).unwrap();
        let mut words = [&["--replicate=POST /", "--deterministic=python"], existing].concat();
        words.extend(flags.iter().map(String::as_str).chain(["app"]));
        LocalSpec::of(&Options::of(&words).unwrap(), None, |_| {}).unwrap();
        flags
    }

    #[test]
    fn an_http_call_is_to_be_recorded_and_a_credential_only_accepted() {
        for (target, expected) in [
            ("https bank.example 443", &["--record", "https://bank.example", "--reset"][..]),
            ("http ::1 9100", &["--record", "http://[::1]:9100", "--reset"]),
            ("http fd00:ec2::254 80", &["--allow-direct", "[fd00:ec2::254]:80"]),
            ("https huggingface.co 443", &["--allow-direct", "huggingface.co:443"]),
            ("tcp smtp.example 587", &[]),
        ] {
            let advice = explain(&call(target, None), None, true);
            assert_eq!(flags(&advice, &[]), expected);
            assert!(advice.contains("--allow-direct"), "{advice}");
            assert_eq!(advice.contains("--record"), expected.contains(&"--record"), "{advice}");
            assert_eq!(advice.contains("subscription"), expected.is_empty(), "{advice}");
        }
    }

    #[test]
    fn a_bypassed_upstream_gets_its_local_url_and_the_flag_that_needs_no_edit() {
        let url = "https://llm.example/v1/";
        let advice = explain(&call("https llm.example 443", Some("llm")), Some(url), true);
        assert!(advice.contains("http://{api}/v1/upstreams/llm"), "{advice}");
        let existing = ["--upstream=llm=https://llm.example/v1/", "--record=llm"];
        assert_eq!(flags(&advice, &existing), ["--record", "https://llm.example/v1", "--reset"]);
    }

    #[test]
    fn a_url_is_not_advised_if_the_hook_could_not_route_it() {
        for (target, upstream, can_route) in [
            ("https llm.example 443", None, false),
            ("https llm.example 443", Some("llm"), false),
            ("tcp llm.example 443", Some("llm"), true),
        ] {
            let advice = explain(&call(target, upstream), Some("https://llm.example"), can_route);
            assert!(
                advice.contains("http://{api}/v1/upstreams/") && !advice.contains("--record http"),
                "{advice}"
            );
        }
    }
}
