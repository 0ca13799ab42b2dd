//! Resolves the Services of the engine's own classes, so that one class can be an upstream of another.

use std::net::SocketAddr;

use decree_operator::model::validate::{leads_to, own_call_warnings};
use http::Uri;

use super::options::Options;
use super::spec::LocalSpec;

/// Points each upstream that names a class's `replicate.service` to that class's front. `fronts` has one address for
/// each class. Call this while the engine still has the manifest's namespace.
pub(super) fn resolve(spec: &mut LocalSpec, fronts: &[SocketAddr], options: &Options) {
    spec.notices.extend(own_call_warnings(&spec.engine).iter().map(|text| format!("warning: {text}")));
    let namespace = spec.engine.metadata.namespace.as_deref();
    for upstream in &mut spec.engine.spec.upstreams {
        if options.run_upstream.iter().any(|flag| flag.name == upstream.name) {
            continue;
        }
        let Ok(url) = upstream.url.parse::<Uri>() else { continue };
        for (agent, front) in spec.engine.spec.agents.iter().zip(fronts) {
            let service = agent.replicate.as_ref().and_then(|replicate| replicate.service.as_ref());
            if service.is_some_and(|service| leads_to(&url, service, namespace)) {
                upstream.url = format!("http://{front}{}", url.path());
                spec.notices.push(format!("upstream {} leads to class {}", upstream.name, agent.class));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The local URL of the triage example's upstream, if the manifest has `url` and the namespace `shop`.
    fn resolved(url: &str, flags: &[&str]) -> String {
        let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples/triage/engine.yaml");
        let options = Options::of(&[&["-f", manifest], flags].concat()).unwrap();
        let mut spec = LocalSpec::of(&options, None, |_| {}).unwrap();
        spec.engine.metadata.namespace = Some("shop".into());
        spec.engine.spec.upstreams[0].url = url.into();
        resolve(&mut spec, &[1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port))), &options);
        spec.engine.spec.upstreams.remove(0).url
    }

    #[test]
    fn every_name_of_a_service_leads_to_the_front_of_its_class() {
        for host in ["model", "model:80", "model.shop", "model.shop.svc", "model.shop.svc.cluster.local."] {
            let url = format!("http://{host}/v1");
            assert_eq!(resolved(&url, &["--run=rules=a", "--run=model=b"]), "http://127.0.0.1:2/v1");
        }
        assert_eq!(resolved("http://model", &["--run=model=b", "--run=rules=a"]), "http://127.0.0.1:1/");
    }

    #[test]
    fn other_urls_stay_unchanged() {
        for url in ["http://model:81", "https://model:80", "http://model.other", "http://model.shop.example"]
        {
            assert_eq!(resolved(url, &["--run=model=b"]), url);
        }
        for flags in [&["--run=rules=a"][..], &["--run=model=b", "--run-upstream=model=mock"]] {
            assert_eq!(resolved("http://model", flags), "http://model");
        }
    }
}
