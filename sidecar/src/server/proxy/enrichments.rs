//! Selects the `enrich` list for a request that is ordered. No I/O.
//!
//! The first rule that matches decides, but an unusual spelling of a request must not select a rule that leaves the
//! client's value in place. A rule therefore hides later ones only for its own methods, and only if it matches the path
//! in every interpretation.

use decree_wire::document::Rule;
use decree_wire::document::capture::RuleExceptions;
use decree_wire::document::enrich::Enrichment;
use decree_wire::json_pointer::segments;
use http::Uri;
use http::request::Parts;
use percent_encoding::percent_decode_str;

use super::rules;

/// Returns the values to add, or why the request must be refused. With `order_forms`, a form may override its method.
pub(super) fn select<'a>(
    class_rules: &'a [RuleExceptions],
    parts: &Parts,
    order_forms: bool,
) -> Result<&'a [Enrichment], String> {
    if class_rules.iter().all(|listed| listed.enrich.is_empty()) {
        return Ok(&[]);
    }
    let Parts { method, uri, headers, .. } = parts;
    let mut selected: &[Enrichment] = &[];
    // The methods for which an earlier rule has decided.
    let mut decided: Vec<&String> = Vec::new();
    for RuleExceptions { rule, enrich, .. } in class_rules {
        let methods = rule.methods.iter().filter(|method| !decided.contains(method)).cloned().collect();
        let undecided = [Rule { methods, path_prefix: rule.path_prefix.clone() }];
        let is_form = order_forms && rules::matches_as_form(&undecided, method, uri, headers);
        if undecided[0].methods.is_empty() || !is_form && !rules::matches(&undecided, method, uri, headers) {
            continue;
        }
        if selected.is_empty() {
            selected = enrich;
        } else if !enrich.is_empty() && enrich != selected {
            let why = "the request may match several rules that enrich differently";
            return Err(format!("{why}; spell its path as the rule does, and do not override its method"));
        }
        if rules::surely_matches_path(rule, uri) {
            decided.extend(&rule.methods);
        }
    }
    // Some frameworks merge the query into the body's members, and prefer it.
    let mut members = selected.iter().filter_map(|enrichment| segments(&enrichment.into).next());
    match members.find(|member| has_parameter(uri, member)) {
        Some(member) => {
            Err(format!("the query parameter {member:?} has the name of an enriched member; remove it"))
        }
        None => Ok(selected),
    }
}

/// Whether the query has `member` or `member[...]`, in any case.
fn has_parameter(uri: &Uri, member: &str) -> bool {
    uri.query().unwrap_or_default().split(['&', ';']).any(|parameter| {
        let name = percent_decode_str(parameter.split('=').next().unwrap_or_default()).decode_utf8_lossy();
        name.split('[').next().is_some_and(|name| name.eq_ignore_ascii_case(member))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");

    /// The pointer that is selected, `none` or `refused`.
    fn selected(line: &str, headers: &[(&str, &str)], order_forms: bool) -> String {
        let rule = |method: &str, prefix: &str, into: Option<&str>| {
            let enrich: Vec<_> = into.iter().map(|into| json!({"into": into, "generate": "UUID"})).collect();
            json!({"methods": [method], "pathPrefix": prefix, "enrich": enrich})
        };
        let class_rules: Vec<RuleExceptions> = serde_json::from_value(json!([
            rule("POST", "/pay/refund", None),
            rule("POST", "/pay/{id}/cancel", None),
            rule("POST", "/pay/large", Some("/large")),
            rule("POST", "/pay", Some("/risk")),
            rule("POST", "/items", None),
            rule("PUT", "/items", Some("/time")),
        ]))
        .unwrap();
        let (method, target) = line.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(target);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        match select(&class_rules, &request.body(()).unwrap().into_parts().0, order_forms) {
            Ok(list) => list.first().map_or("none", |enrichment| &enrichment.into).to_owned(),
            Err(_) => "refused".to_owned(),
        }
    }

    #[test]
    fn the_first_rule_that_matches_exactly_decides() {
        for (line, expected) in [
            ("POST /pay", "/risk"),
            ("POST /pay/refunds?a=risk", "/risk"),
            ("POST /pay/refund/a%20b", "none"),
            ("POST /pay/7/cancel", "none"),
            ("POST /pay/large/7", "/large"),
            ("POST /items", "none"),
            ("PUT /items/7", "/time"),
        ] {
            assert_eq!(selected(line, &[], true), expected, "{line}");
        }
    }

    #[test]
    fn no_spelling_of_a_path_selects_an_earlier_rule_in_place_of_the_one_that_enriches() {
        for (path, expected) in [
            ("//PAY", "/risk"),
            ("/pay/REFUND", "/risk"),
            ("/pay/%72efund", "/risk"),
            ("/pay/refund.x", "/risk"),
            ("/pay/refund;a", "/risk"),
            ("/pay/7/cancel.x", "/risk"),
            ("/pay/a%2Fb/cancel", "/risk"),
            ("/pay/./cancel", "/risk"),
            ("/pay/LARGE", "refused"),
            ("/pay/refund/..", "refused"),
            ("/items/%2e%2e/pay", "refused"),
        ] {
            assert_eq!(selected(&format!("POST {path}"), &[], true), expected, "{path}");
        }
    }

    #[test]
    fn a_request_that_may_override_its_method_is_enriched_for_that_method() {
        assert_eq!(selected("POST /items?_method=put", &[], true), "/time");
        assert_eq!(selected("POST /items", &[("x-http-method-override", "PUT")], true), "/time");
        assert_eq!(selected("POST /items", &[FORM], true), "/time");
        assert_eq!(selected("POST /items", &[FORM], false), "none");
    }

    #[test]
    fn a_form_for_a_rule_without_enrich_is_not_enriched_by_a_later_rule_for_the_same_method() {
        assert_eq!(selected("POST /pay/refund", &[FORM], true), "none");
    }

    #[test]
    fn a_query_parameter_with_the_name_of_an_enriched_member_is_refused() {
        for query in ["risk=0", "a=1&RISK", "a;%72isk=0", "risk%5Bscore%5D=0"] {
            assert_eq!(selected(&format!("POST /pay?{query}"), &[], true), "refused", "{query}");
        }
    }
}
