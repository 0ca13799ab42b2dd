//! Checks that sidecars can get the keys of ServiceAccount tokens from the API server. Without them, a class whose
//! `authorize.jwt` has no `issuer` looks healthy, but responds to every write with 502.

use std::collections::BTreeSet;

use anyhow::Result;
use decree_crds::engine::agents::Agent;
use decree_crds::engine::authorize::Authorize;
use decree_crds::{DecisionEngine, labels};
use decree_sidecar::server::proxy::KeySet;
use http::{Request, StatusCode, header};
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;
use kube::client::Body;
use kube::{Api, ResourceExt};
use serde_json::Value;

use crate::client::cluster::{Cluster, Refusal};
use crate::client::health::finding::{Finding, SERVING};
use crate::util::output::excerpt;

/// The paths that a sidecar reads.
const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
const KEYS_PATH: &str = "/openid/v1/jwks";
const ROLE: &str = "system:service-account-issuer-discovery";
const ALTERNATIVE: &str =
    "Otherwise set replicate.authorize.jwt.issuer and jwksUrl to another source of keys.";
const MESSAGE_LENGTH: usize = 1024;

/// `pods` are the engine's.
pub(super) async fn check(cluster: &Cluster, engine: &DecisionEngine, pods: &[&Pod]) -> Vec<Finding> {
    let agents = engine.spec.agents.iter().filter(|agent| verifies_service_accounts(agent));
    let classes: Vec<_> = agents.map(|agent| &agent.class).collect();
    if classes.is_empty() {
        return Vec::new();
    }
    let accounts: BTreeSet<_> = pods
        .iter()
        .filter(|pod| pod.labels().get(labels::CLASS).is_some_and(|class| classes.contains(&class)))
        .filter_map(|pod| pod.spec.as_ref()?.service_account_name.as_deref())
        .collect();
    let served = served_keys(cluster).await;
    let mut findings =
        vec![served.unwrap_or_else(|error| {
            Finding::unchecked("the keys of ServiceAccount tokens", SERVING, &error)
        })];
    let namespace = engine.namespace().unwrap_or_default();
    for account in accounts {
        match denied_access(cluster, &namespace, account).await {
            Ok(denied) => findings.extend(denied),
            Err(error) => {
                findings.push(Finding::unchecked(
                    "that the agents may read the keys of ServiceAccount tokens",
                    SERVING,
                    &error,
                ));
                break;
            }
        }
    }
    findings
}

fn verifies_service_accounts(agent: &Agent) -> bool {
    agent.replicate.iter().flat_map(|replicate| &replicate.authorize).any(Authorize::uses_service_accounts)
}

async fn served_keys(cluster: &Cluster) -> Result<Finding> {
    let Some(discovery) = get(cluster, DISCOVERY_PATH).await? else { return Ok(not_served(DISCOVERY_PATH)) };
    let Some(issuer) = discovery["issuer"].as_str() else { return Ok(not_served(DISCOVERY_PATH)) };
    let jwks = get(cluster, KEYS_PATH).await?.unwrap_or_default();
    let Ok(keys) = KeySet::parse(issuer.to_owned(), &jwks) else { return Ok(not_served(KEYS_PATH)) };
    let Some(problem) = keys.problem() else {
        return Ok(Finding::ok("The API server serves the keys of ServiceAccount tokens."));
    };
    let problem = excerpt(&problem, MESSAGE_LENGTH);
    let fix = format!(
        "Have the API server sign with an RSA key of at least 2048 bits, or a P-256 or P-384 key, and list it in \
         --service-account-key-file. {ALTERNATIVE}"
    );
    Ok(if keys.has_usable_key() {
        let message = format!("Some ServiceAccount tokens may get 401, because {problem}.");
        Finding::warning("TokenKeysUnusable", message, fix)
    } else {
        let message = format!("No ServiceAccount token can be verified, because {problem}.");
        Finding::failure("TokenKeysUnusable", message, fix)
    })
}

fn not_served(path: &str) -> Finding {
    let message = format!("The API server does not serve {path}, so every write gets 502.");
    let fix =
        format!("Set the API server's first --service-account-issuer to an https:// URL. {ALTERNATIVE}");
    Finding::failure("TokenKeysMissing", message, fix)
}

/// Returns `None` if the API server has no JSON at this path.
async fn get(cluster: &Cluster, path: &str) -> Result<Option<Value>> {
    let request = Request::get(path).header(header::ACCEPT, "*/*").body(Body::empty())?;
    // `Client::request` would lose the status code of an error whose body is JSON, but not a `Status`.
    let exchange = async {
        let (head, body) = cluster.client.send(request).await?.into_parts();
        Ok((head.status, body.collect_bytes().await?))
    };
    match cluster.call(exchange).await? {
        (StatusCode::OK, body) => Ok(serde_json::from_slice(&body).ok()),
        (StatusCode::NOT_FOUND, _) => Ok(None),
        (status, _) => {
            Err(Refusal { code: status.as_u16(), message: format!("GET {path}: {status}") }.into())
        }
    }
}

/// Kubernetes binds [`ROLE`] to every ServiceAccount, but an administrator may have restricted that.
async fn denied_access(cluster: &Cluster, namespace: &str, account: &str) -> Result<Option<Finding>> {
    let api = Api::<SubjectAccessReview>::all(cluster.client.clone());
    for path in [DISCOVERY_PATH, KEYS_PATH] {
        let spec = SubjectAccessReviewSpec {
            user: Some(format!("system:serviceaccount:{namespace}:{account}")),
            groups: Some(vec![
                "system:authenticated".into(),
                "system:serviceaccounts".into(),
                format!("system:serviceaccounts:{namespace}"),
            ]),
            non_resource_attributes: Some(NonResourceAttributes {
                path: Some(path.into()),
                verb: Some("get".into()),
            }),
            ..SubjectAccessReviewSpec::default()
        };
        let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
        let review = cluster.call(api.create(&PostParams::default(), &review)).await?;
        if !review.status.is_some_and(|status| status.allowed) {
            let message =
                format!("The agents' ServiceAccount {account} may not read {path}, so every write gets 502.");
            let fix = format!(
                "kubectl create clusterrolebinding decree-token-keys:{namespace}:{account} --clusterrole={ROLE} \
                 --serviceaccount={namespace}:{account}"
            );
            return Ok(Some(Finding::failure("TokenKeysForbidden", message, fix)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{from_value, json};
    use tiny_http::{Response, Server};

    use super::*;

    const REVIEWS_PATH: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

    fn key(curve: &str) -> Value {
        json!({"kid": curve, "kty": "EC", "crv": curve, "x": "AQ", "y": "AQ"})
    }

    fn pod(class: &str, account: &str) -> Pod {
        let spec = json!({"containers": [], "serviceAccountName": account});
        from_value(json!({"metadata": {"labels": {"decree.dev/class": class}}, "spec": spec})).unwrap()
    }

    /// A healthy API server, on which only the ServiceAccount `shop/agent` may read the keys.
    fn healthy_response(path: &str, mut request: Value) -> Value {
        match path {
            DISCOVERY_PATH => json!({"issuer": "https://cluster"}),
            KEYS_PATH => json!({"keys": [key("P-256")]}),
            _ => {
                request["status"] =
                    json!({"allowed": request["spec"]["user"] == "system:serviceaccount:shop:agent"});
                request
            }
        }
    }

    /// Checks an engine whose class `class` verifies ServiceAccount tokens. `fault` replaces the response for one path.
    async fn findings(class: &str, fault: (&'static str, u16, Value)) -> Vec<Finding> {
        let server = Arc::new(Server::http("127.0.0.1:0").unwrap());
        let requests = Arc::clone(&server);
        std::thread::spawn(move || {
            for mut request in requests.incoming_requests() {
                let body = serde_json::from_reader(request.as_reader()).unwrap_or_default();
                let (status, body) = match request.url().trim_end_matches('?') {
                    path if path == fault.0 => (fault.1, fault.2.clone()),
                    path => (200, healthy_response(path, body)),
                };
                request.respond(Response::from_string(body.to_string()).with_status_code(status)).unwrap();
            }
        });
        let url = format!("http://{}", server.server_addr());
        let client = kube::Client::try_from(kube::Config::new(url.parse().unwrap())).unwrap();
        let cluster = Cluster { client, namespace: "shop".into(), is_scoped: false, server: url };
        let agents = ["open", "closed"].map(|name| {
            let issuer = (name != class).then_some("https://id");
            let jwt = json!({"audiences": ["a"], "subjects": ["*"], "issuer": issuer});
            json!({"class": name, "app": {"port": 80}, "replicate": {"rules": [], "authorize": {"jwt": jwt}}})
        });
        let mut engine = DecisionEngine::new("tally", from_value(json!({"agents": agents})).unwrap());
        engine.metadata.namespace = Some("shop".into());
        let pods = [&pod("open", "agent"), &pod("closed", "locked"), &pod("closed", "locked")];
        let findings = check(&cluster, &engine, &pods).await;
        server.unblock();
        findings
    }

    fn problems(findings: &[Finding]) -> Vec<String> {
        findings
            .iter()
            .filter_map(|finding| Some(format!("{:?} {}", finding.level, finding.reason.as_ref()?)))
            .collect()
    }

    #[tokio::test]
    async fn keys_that_are_missing_or_unusable_are_found() {
        for (fault, expected) in [
            ((DISCOVERY_PATH, 404, json!({"paths": ["/api"]})), "Failure TokenKeysMissing"),
            ((KEYS_PATH, 404, Value::Null), "Failure TokenKeysMissing"),
            ((KEYS_PATH, 200, json!({"keys": []})), "Failure TokenKeysUnusable"),
            ((KEYS_PATH, 200, json!({"keys": [key("P-521")]})), "Failure TokenKeysUnusable"),
            ((KEYS_PATH, 200, json!({"keys": [key("P-521"), key("P-256")]})), "Warning TokenKeysUnusable"),
            ((KEYS_PATH, 500, Value::Null), "Failure NotChecked"),
        ] {
            assert_eq!(problems(&findings("open", fault.clone()).await), [expected], "{fault:?}");
            assert!(findings("neither", fault).await.is_empty());
        }
    }

    #[tokio::test]
    async fn a_service_account_that_needs_the_keys_must_be_allowed_to_read_them() {
        let no_fault = ("", 200, Value::Null);
        assert_eq!(problems(&findings("open", no_fault.clone()).await), [""; 0]);
        let found = findings("closed", no_fault).await;
        assert_eq!(problems(&found), ["Failure TokenKeysForbidden"]);
        assert!(found[1].fix.as_ref().unwrap().ends_with("--serviceaccount=shop:locked"), "{found:?}");
    }

    #[tokio::test]
    async fn a_missing_permission_of_the_user_is_only_a_warning() {
        for path in [DISCOVERY_PATH, REVIEWS_PATH] {
            let fault = (path, 403, json!({"status": "Failure", "code": 403}));
            assert_eq!(problems(&findings("open", fault).await), ["Warning NotChecked"]);
        }
    }
}
