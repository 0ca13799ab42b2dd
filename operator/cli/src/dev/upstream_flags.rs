//! Applies the flags that stand for fields of `spec.upstreams`, on top of what the manifest says.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, anyhow, ensure};
use decree_operator::model::credentials::Data;
use decree_wire::hook::route::{Prefix, is_same_origin};
use regex::Regex;
use serde_json::{Value, json};

use super::options::{Named, Options, Recorded};

mod by_url;
pub(super) mod environment;

/// The URL of an upstream that exists only as `--run-upstream`, until its program has a port.
const LOCAL_URL: &str = "http://127.0.0.1";

/// What the flags change besides the spec.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// The Secrets that hold the values of `--upstream-header`, by name.
    pub(super) secrets: BTreeMap<String, Data>,
    pub(super) notices: Vec<String>,
    /// The upstreams of `--record URL`, each with that URL.
    pub(super) routed: BTreeMap<String, String>,
    /// The values of `--upstream` that have another origin than the upstream's `matchUrl`, which no valid spec can hold.
    pub(super) stand_ins: BTreeMap<String, String>,
}

/// `spec` is valid. `has_secret` says whether the manifests contain a Secret, and `variable` reads the environment.
pub(super) fn apply(
    options: &Options,
    spec: &mut Value,
    has_secret: impl Fn(&str) -> bool,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Effects> {
    let mut upstreams = spec["upstreams"].as_array().cloned().unwrap_or_default();
    let mut effects = Effects::default();
    for recorded in &options.fields.record {
        let Recorded::Url(prefix) = recorded else { continue };
        let mut classes = spec["agents"].as_array().into_iter().flatten();
        ensure!(
            classes.any(|class| class["app"]["deterministic"].is_object()),
            "--record with a URL needs the hook. Pass --deterministic python, node or java. In another runtime, pass \
             --upstream NAME={prefix} --record NAME, and make the application call http://{{api}}/v1/upstreams/NAME."
        );
        let name = by_url::record(&mut upstreams, &options.fields.upstream, prefix);
        effects.notices.push(format!("recording the calls to {prefix} as upstream {name}"));
        effects.routed.insert(name, prefix.to_string());
    }
    let mut redirected = BTreeSet::new();
    let urls = options.fields.upstream.iter().map(|flag| (&flag.name, Some(&flag.value)));
    for (name, url) in urls.chain(options.run_upstream.iter().map(|flag| (&flag.name, None))) {
        ensure!(redirected.insert(name), "upstream {name} has more than one --upstream or --run-upstream");
        if find(&mut upstreams, name).is_err() {
            upstreams.push(json!({"name": name, "url": LOCAL_URL}));
        }
        let upstream = find(&mut upstreams, name)?;
        if let Some(url) = url {
            if upstream["matchUrl"].as_str().is_some_and(|prefix| !is_same_origin(prefix, url)) {
                url.parse::<Prefix>().map_err(|error| anyhow!("the URL of upstream {name} {error}"))?;
                effects.stand_ins.insert(name.clone(), url.clone());
            } else {
                upstream["url"] = json!(url);
            }
        }
        if !url.is_some_and(|url| url.starts_with("https://")) {
            for field in ["tls", "useProxy", "sigv4"] {
                remove(upstream, field);
            }
        }
    }
    for recorded in &options.fields.record {
        if let Recorded::Name(name) = recorded {
            find(&mut upstreams, name)?["record"] = json!(true);
        }
    }
    for name in &options.fields.stream {
        let upstream = find(&mut upstreams, name)?;
        ensure!(upstream["record"] == true, "--stream {name} needs --record {name}");
        upstream["stream"] = json!(true);
    }
    for name in &options.fields.upstream_proxy {
        find(&mut upstreams, name)?["useProxy"] = json!(true);
    }
    for Named { name, value: scope } in &options.fields.upstream_sigv4 {
        find(&mut upstreams, name)?["sigv4"] = json!(scope);
    }
    for Named { name, value: header } in &options.fields.upstream_header {
        let secret = format!("upstream-header.{name}");
        find(&mut upstreams, name)?["headers"] = json!({"secret": {"name": secret}});
        let value = expand(&header.value, &variable)
            .with_context(|| format!("cannot set the header {} of upstream {name}", header.name))?;
        effects.secrets.entry(secret).or_default().insert(header.name.clone(), value.into());
    }
    // A local stand-in rarely needs the real service's API key.
    for name in redirected {
        let upstream = find(&mut upstreams, name)?;
        let secret = upstream.pointer("/headers/secret/name").and_then(Value::as_str);
        if let Some(secret) =
            secret.filter(|secret| !has_secret(secret) && !effects.secrets.contains_key(*secret))
        {
            effects
                .notices
                .push(format!("upstream {name} gets no headers: Secret {secret} is not in the manifests"));
            remove(upstream, "headers");
        }
        let subscriptions = spec.get_mut("subscriptions").and_then(Value::as_array_mut);
        for subscription in
            subscriptions.into_iter().flatten().filter(|subscription| subscription["to"]["upstream"] == *name)
        {
            if let Some(secret) =
                subscription["to"]["signingSecret"]["name"].as_str().filter(|secret| !has_secret(secret))
            {
                effects.notices.push(format!(
                    "upstream {name} gets unsigned events: Secret {secret} is not in the manifests"
                ));
                remove(&mut subscription["to"], "signingSecret");
            }
        }
    }
    spec["upstreams"] = upstreams.into();
    Ok(effects)
}

fn find<'a>(upstreams: &'a mut [Value], name: &str) -> Result<&'a mut Value> {
    let found = upstreams.iter_mut().find(|upstream| upstream["name"] == name);
    found.with_context(|| format!("there is no upstream {name}. Add it with --upstream {name}=URL."))
}

fn remove(upstream: &mut Value, field: &str) {
    if let Some(fields) = upstream.as_object_mut() {
        fields.remove(field);
    }
}

/// Replaces `$NAME` and `${NAME}` with environment variables, and `$$` with `$`.
fn expand(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String> {
    let mut expanded = String::new();
    let mut end = 0;
    for reference in Regex::new(r"\$(\$|[A-Za-z_][A-Za-z0-9_]*|\{[A-Za-z_][A-Za-z0-9_]*\})")?.find_iter(text)
    {
        expanded += &text[end..reference.start()];
        expanded += &match reference.as_str()[1..].trim_matches(['{', '}']) {
            "$" => "$".to_owned(),
            name => (variable(name).filter(|value| !value.is_empty()))
                .with_context(|| format!("the environment variable {name} is not set"))?,
        };
        end = reference.end();
    }
    Ok(expanded + &text[end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(flags: &[&str], upstreams: &Value) -> Result<(Value, Effects)> {
        let options = Options::of(&[&["-f=x"], flags, &["app"]].concat())?;
        let mut spec = json!({"upstreams": upstreams, "agents": [{"app": {"deterministic": {}}}]});
        let variable = |name: &str| (name == "KEY").then(|| "s$HOME".to_owned());
        let effects = apply(&options, &mut spec, |name| name == "present", variable)?;
        Ok((spec["upstreams"].take(), effects))
    }

    #[test]
    fn flags_alone_describe_a_recorded_upstream_with_a_key_from_the_environment() {
        let flags = [
            "--upstream=llm=https://llm.example/v1",
            "--record=llm",
            "--upstream-header=llm=Authorization: Bearer $KEY",
            "--upstream-header=llm=X-Price:$$5 ${KEY}s",
        ];
        let (upstreams, effects) = applied(&flags, &Value::Null).unwrap();
        let headers = json!({"secret": {"name": "upstream-header.llm"}});
        let expected =
            json!({"name": "llm", "url": "https://llm.example/v1", "record": true, "headers": headers});
        assert_eq!(upstreams, json!([expected]));
        let values = [("Authorization", "Bearer s$HOME"), ("X-Price", "$5 s$HOMEs")];
        assert_eq!(
            effects.secrets["upstream-header.llm"],
            values.map(|(name, value)| (name.into(), value.into())).into()
        );
    }

    #[test]
    fn a_stand_in_needs_neither_the_certificates_nor_the_key_of_the_real_service() {
        let headers = |secret: &str| json!({"secret": {"name": secret}});
        let real = |name: &str, secret: &str| json!({"name": name, "url": "https://real/v1", "tls": {}, "headers": headers(secret)});
        let manifest = json!([real("a", "absent"), real("b", "present"), real("c", "absent")]);
        let (upstreams, effects) =
            applied(&["--run-upstream=a=mock", "--upstream=b=http://b"], &manifest).unwrap();
        let b = json!({"name": "b", "url": "http://b", "headers": headers("present")});
        assert_eq!(upstreams, json!([{"name": "a", "url": "https://real/v1"}, b, real("c", "absent")]));
        assert_eq!(effects.notices, ["upstream a gets no headers: Secret absent is not in the manifests"]);
    }

    #[test]
    fn a_recorded_url_is_a_whole_upstream_whose_stand_in_stays_out_of_the_spec() {
        let url = "https://llm.example/v1";
        let record = format!("--record={url}/");
        let mut expected = json!({
            "name": "llm-example", "url": url, "matchUrl": url, "record": true, "stream": true, "timeout": "10m",
            "useProxy": true,
        });
        assert_eq!(applied(&[&record], &Value::Null).unwrap().0, json!([expected]));

        let (upstreams, effects) =
            applied(&["--upstream=llm-example=http://mock", &record], &Value::Null).unwrap();
        remove(&mut expected, "useProxy");
        assert_eq!(upstreams, json!([expected]));
        assert_eq!(effects.stand_ins["llm-example"], "http://mock");
    }

    #[test]
    fn mistakes_are_named() {
        for (flags, expected) in [
            (&["--record=other"][..], "there is no upstream other"),
            (&["--upstream-header=a=X-Key: $UNSET"], "variable UNSET is not set"),
            (&["--stream=a"], "--stream a needs --record a"),
            (&["--record=http://b", "--upstream=b=mock:80"], "the URL of upstream b must be http://"),
            (&["--upstream=a=http://a", "--run-upstream=a=mock"], "more than one"),
        ] {
            let error = applied(flags, &json!([{"name": "a"}])).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }

    #[test]
    fn the_proxy_and_the_signature_are_set_by_flags_and_dropped_for_a_stand_in() {
        let flags = ["--upstream=a=https://a", "--upstream-proxy=a", "--upstream-sigv4=a=bedrock/eu-west-1"];
        let (real, _) = applied(&flags, &Value::Null).unwrap();
        let sigv4 = json!({"service": "bedrock", "region": "eu-west-1"});
        assert_eq!(real, json!([{"name": "a", "url": "https://a", "useProxy": true, "sigv4": sigv4}]));
        let (local, _) = applied(&["--upstream=a=http://b"], &real).unwrap();
        assert_eq!(local, json!([{"name": "a", "url": "http://b"}]));
    }
}
