//! Resolves a service account token to an agent's identity, using a TokenReview and the agent's Pod.

use std::time::Duration;

use async_trait::async_trait;
use decree_crds::labels;
use decree_wire::identity::Peer;
use decree_wire::issuance::AUDIENCE;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, TokenReviewStatus};
use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::kubernetes::client;
use crate::kubernetes::pods;

/// Timeout for each API request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The TokenReview `extra` key for the name of the pod that a token is bound to.
const POD_NAME: &str = "authentication.kubernetes.io/pod-name";
/// The TokenReview `extra` key for that pod's UID.
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";
/// Prefix of service account user names.
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";

/// The reason a token is refused.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The API server did not authenticate the token.
    #[error("the token is invalid: {0}")]
    Unauthenticated(String),
    /// The token has a different audience.
    #[error("the token is not for the audience {AUDIENCE}")]
    OtherAudience,
    /// The token is not bound to a pod.
    #[error("the token is not bound to a pod: use the token projected into the sidecar container")]
    Unbound,
    /// The pod was deleted, has finished, or was replaced by one with the same name.
    #[error("pod {0} with UID {1} has finished or no longer exists")]
    Gone(String, String),
    /// The pod is terminating.
    #[error("pod {0} is terminating")]
    Ending(String),
    /// The pod is not an agent.
    #[error("pod {0} is not an agent: it lacks the label {label} or the sidecar", label = labels::ENGINE)]
    NoAgent(String),
    /// An API request failed, so the token could not be checked.
    #[error("cannot verify the token with the API server: {0}")]
    Unknown(String),
}

impl Refusal {
    /// The metric label value.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unauthenticated(_) => "Unauthenticated",
            Self::OtherAudience => "OtherAudience",
            Self::Unbound => "Unbound",
            Self::Gone(..) => "PodGone",
            Self::Ending(_) => "PodEnding",
            Self::NoAgent(_) => "NoAgent",
            Self::Unknown(_) => "Unknown",
        }
    }
}

/// Resolves a token to an agent's identity.
#[async_trait]
pub trait TokenReviewer: Send + Sync {
    /// Returns the agent that `token` is bound to. Its pod must currently exist and not be terminating.
    ///
    /// Implementations must not cache results, and must return within seconds.
    async fn agent(&self, token: &str) -> Result<Peer, Refusal>;
}

/// Reviews tokens with the Kubernetes API server.
pub(crate) struct ApiTokenReviewer {
    client: Client,
    uid: OnceCell<String>,
}

impl ApiTokenReviewer {
    /// Creates a reviewer that uses `client`.
    pub(crate) fn new(client: Client) -> Self {
        Self { client, uid: OnceCell::new() }
    }
}

#[async_trait]
impl TokenReviewer for ApiTokenReviewer {
    async fn agent(&self, token: &str) -> Result<Peer, Refusal> {
        let spec =
            TokenReviewSpec { token: Some(token.to_owned()), audiences: Some(vec![AUDIENCE.to_owned()]) };
        let review = TokenReview { spec, ..TokenReview::default() };
        let api = Api::<TokenReview>::all(self.client.clone());
        let reviewed = with_timeout(api.create(&PostParams::default(), &review)).await?;
        let bearer = bearer(&reviewed.status.unwrap_or_default())?;
        let pods = Api::<Pod>::namespaced(self.client.clone(), &bearer.namespace);
        let pod = with_timeout(pods.get_opt(&bearer.pod)).await?;
        let cluster = with_timeout(self.uid.get_or_try_init(|| client::uid(&self.client))).await?;
        agent(cluster, bearer, pod.as_ref())
    }
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Refusal> {
    let response = timeout(REQUEST_TIMEOUT, request).await;
    let response =
        response.map_err(|_| Refusal::Unknown(format!("no response within {REQUEST_TIMEOUT:?}")))?;
    response.map_err(|error| Refusal::Unknown(error.to_string()))
}

/// The pod that a token is bound to, according to the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Bearer {
    namespace: String,
    pod: String,
    uid: String,
}

fn bearer(status: &TokenReviewStatus) -> Result<Bearer, Refusal> {
    if status.authenticated != Some(true) {
        let why = status.error.clone().filter(|why| !why.is_empty());
        return Err(Refusal::Unauthenticated(why.unwrap_or_else(|| "unknown token".to_owned())));
    }
    // An API server without audience support accepts a token for any audience, and returns no audiences.
    if !status.audiences.iter().flatten().any(|audience| audience == AUDIENCE) {
        return Err(Refusal::OtherAudience);
    }
    let user = status.user.as_ref();
    let extra = |key: &str| user?.extra.as_ref()?.get(key)?.first().cloned();
    let account =
        user.and_then(|user| user.username.as_deref()?.strip_prefix(SERVICE_ACCOUNT)?.split_once(':'));
    let bearer =
        || Some(Bearer { namespace: account?.0.to_owned(), pod: extra(POD_NAME)?, uid: extra(POD_UID)? });
    bearer().ok_or(Refusal::Unbound)
}

fn agent(cluster: &str, bearer: Bearer, pod: Option<&Pod>) -> Result<Peer, Refusal> {
    let Bearer { namespace, pod: name, uid } = bearer;
    let qualified_name = format!("{namespace}/{name}");
    let Some(pod) = pod.filter(|pod| pod.uid().as_ref() == Some(&uid) && !pods::is_terminal(pod)) else {
        return Err(Refusal::Gone(qualified_name, uid));
    };
    if pods::is_terminating(pod) {
        return Err(Refusal::Ending(qualified_name));
    }
    let engine = pods::member_engine(pod).cloned().ok_or(Refusal::NoAgent(qualified_name))?;
    Ok(Peer { cluster: cluster.to_owned(), namespace, engine, pod: name, uid })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::kubernetes::pods::example;

    fn status() -> Value {
        json!({
            "authenticated": true, "audiences": [AUDIENCE],
            "user": {
                "username": "system:serviceaccount:shop:default",
                "extra": {POD_NAME: ["opa-0"], POD_UID: ["uid-opa-0"]},
            },
        })
    }

    fn read(status: Value) -> Result<Bearer, Refusal> {
        bearer(&serde_json::from_value(status).unwrap())
    }

    #[test]
    fn a_token_must_be_authenticated_for_the_audience_and_bound_to_a_pod() {
        let expected = Bearer { namespace: "shop".into(), pod: "opa-0".into(), uid: "uid-opa-0".into() };
        assert_eq!(read(status()).unwrap(), expected);
        let without = |change: &dyn Fn(&mut Value)| {
            let mut status = status();
            change(&mut status);
            read(status).unwrap_err().reason()
        };
        assert_eq!(without(&|status| status["authenticated"] = json!(false)), "Unauthenticated");
        assert_eq!(without(&|status| status["authenticated"] = Value::Null), "Unauthenticated");
        assert_eq!(without(&|status| status["audiences"] = json!(["kubernetes"])), "OtherAudience");
        assert_eq!(without(&|status| status["audiences"] = Value::Null), "OtherAudience");
        assert_eq!(without(&|status| status["user"]["extra"] = Value::Null), "Unbound");
        assert_eq!(without(&|status| status["user"]["extra"][POD_UID] = json!([])), "Unbound");
        assert_eq!(without(&|status| status["user"]["username"] = json!("admin")), "Unbound");
    }

    #[test]
    fn the_tokens_pod_must_be_a_running_agent() {
        let identify = |pod: Option<&Pod>| agent("c-1", read(status()).unwrap(), pod);
        let pod = example("opa-0", true);
        assert_eq!(identify(Some(&pod)).unwrap().to_string(), "decree://c-1/shop/policy/opa-0/uid-opa-0");
        let refused = |change: &dyn Fn(&mut Pod)| {
            let mut pod = pod.clone();
            change(&mut pod);
            identify(Some(&pod)).unwrap_err().reason()
        };
        assert_eq!(identify(None).unwrap_err().reason(), "PodGone");
        assert_eq!(refused(&|pod| pod.metadata.uid = Some("the next one".into())), "PodGone");
        assert_eq!(refused(&|pod| pod.status.as_mut().unwrap().phase = Some("Failed".into())), "PodGone");
        assert_eq!(refused(&|pod| pod.spec.as_mut().unwrap().init_containers = None), "NoAgent");
        assert_eq!(refused(&|pod| pod.metadata.labels = None), "NoAgent");
        let now =
            k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(k8s_openapi::jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(refused(&|pod| pod.metadata.deletion_timestamp = Some(now.clone())), "PodEnding");
    }
}
