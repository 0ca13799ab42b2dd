//! Turns the sidecar's warnings about refused writes and dropped credentials, whose advice is for a manifest, into flags.

use decree_wire::document::capture::CREDENTIAL_HEADERS;

use super::correction::join;

/// What happened, and the advice for a command line. `None` if the message advises no known field.
pub(super) fn explain(message: &str) -> Option<(&str, String)> {
    let (what, advice) = message.split_once(" If ")?;
    Some((what, for_credentials(advice).or_else(|| for_rule(advice))?))
}

fn for_credentials(advice: &str) -> Option<String> {
    let names = advice.split_once("storeHeaders: [")?.1.split_once(']')?.0;
    let flags = |flag: &str| {
        join(&names.split(", ").flat_map(|name| [flag.into(), capitalized(name)]).collect::<Vec<_>>())
    };
    let store =
        format!("To store them in the log, run decree dev again with:\n  {}", flags("--store-header")?);
    if !advice.contains("dropHeaders") {
        return Some(store);
    }
    Some(format!("If the application does not need them, pass {}.\n{store}", flags("--drop-header")?))
}

/// Neither flag is on a line of its own, because only the user knows which is right.
fn for_rule(advice: &str) -> Option<String> {
    let (method, rest) = advice.split_once("{methods: [")?.1.split_once("], pathPrefix: ")?;
    let prefix = rest.rsplit_once("} to agents[]")?.0;
    let prefix = serde_json::from_str(prefix).unwrap_or_else(|_| prefix.to_owned());
    let rule = join(&[format!("{method} {prefix}")])?;
    Some(format!(
        "If it only reads, pass --pass-through {rule}.\nIf it changes state, add --replicate {rule}."
    ))
}

fn capitalized(header: &str) -> String {
    CREDENTIAL_HEADERS
        .into_iter()
        .find(|usual| usual.eq_ignore_ascii_case(header))
        .unwrap_or(header)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dropped_header_gets_a_flag() {
        let message =
            "POST /in got status 403. If it checks them, set storeHeaders: [cookie, x-key]. The log then...";
        let (what, advice) = explain(message).unwrap();
        assert_eq!(what, "POST /in got status 403.");
        assert!(advice.ends_with("\n  --store-header Cookie --store-header x-key"), "{advice}");
    }

    #[test]
    fn a_clients_path_stays_one_word() {
        let message = r#"PUT /$(a) was refused. If so, add {methods: [PUT], pathPrefix: "/$(a)"} to agents[].replicate.rules."#;
        assert!(explain(message).unwrap().1.ends_with("add --replicate 'PUT /$(a)'."));
    }
}
