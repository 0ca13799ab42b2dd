//! Converts `kafka.awsIam` to the equivalent SASL OAUTHBEARER settings. No I/O.

use std::borrow::Cow;

use decree_crds::engine::additions::AwsIam;
use decree_crds::engine::kafka::{Mechanism, OAuth, PasswordKeys, Sasl, SecretName};
use decree_crds::{DecisionEngine, DecisionEngineSpec};

use crate::model::conditions::ValidationErrors;
use crate::model::credentials::exposes_operator;
use crate::model::pod_identity::{FOREIGN_BROKERS, NO_SECRET};

/// The engine's spec, with `sasl` wherever it has `awsIam`.
pub(crate) fn spec(object: &DecisionEngine) -> Cow<'_, DecisionEngineSpec> {
    let added = object.spec_additions().kafka;
    let mut spec = Cow::Borrowed(&object.spec);
    if let Some(iam) = added.aws_iam
        && let Some(kafka) = &mut spec.to_mut().kafka
    {
        kafka.sasl = Some(sasl(iam));
    }
    if let Some(iam) = added.admin.aws_iam
        && let Some(admin) = spec.to_mut().kafka.as_mut().and_then(|kafka| kafka.admin.as_mut())
    {
        admin.sasl = Some(sasl(iam));
    }
    spec
}

fn sasl(AwsIam { region, secret, .. }: AwsIam) -> Sasl {
    let token_url = decree_kafka::OAuth::aws_iam_url(&region);
    Sasl {
        mechanism: Mechanism::OAuthBearer,
        secret: secret.unwrap_or(SecretName { name: NO_SECRET.into() }),
        secret_keys: Some(PasswordKeys {
            username: Some("AWS_ACCESS_KEY_ID".into()),
            password: Some("AWS_SECRET_ACCESS_KEY".into()),
        }),
        oauth: Some(OAuth { token_url, scope: None, audience: None, ca_secret: None, extensions: [].into() }),
    }
}

/// Records an error for each setting that cannot work.
pub(super) fn check(object: &DecisionEngine, errors: &mut ValidationErrors) {
    let Some(kafka) = &object.spec.kafka else { return };
    let added = object.spec_additions().kafka;
    let agents = ("spec.kafka", &added.aws_iam, &kafka.sasl, &kafka.tls);
    let admin =
        kafka.admin.as_ref().map(|admin| ("spec.kafka.admin", &added.admin.aws_iam, &admin.sasl, &admin.tls));
    for (field, iam, sasl, tls) in [agents].into_iter().chain(admin) {
        let mut urls = sasl.iter().flat_map(|sasl| &sasl.oauth).map(|oauth| &oauth.token_url);
        errors.require(
            urls.all(|url| decree_kafka::OAuth::aws_region(url).is_none()),
            format!("{field}.sasl.oauth.tokenUrl must begin with http:// or https://"),
        );
        let Some(iam) = iam else { continue };
        errors.require(sasl.is_none(), format!("{field}.awsIam must not be set with {field}.sasl"));
        errors.require(tls.is_some(), format!("{field}.awsIam requires {field}.tls"));
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        errors.require(
            !iam.region.is_empty() && iam.region.bytes().all(is_allowed),
            format!("{field}.awsIam.region must be a region name, such as eu-west-1"),
        );
    }
    let resolved = spec(object);
    errors.require(!resolved.kafka.as_ref().is_some_and(exposes_operator), FOREIGN_BROKERS);
}
