//! Converts `kafka.awsIam` to the equivalent SASL OAUTHBEARER settings. No I/O.

use decree_crds::engine::kafka::{AwsIam, Mechanism, OAuth, PasswordKeys, Sasl, SecretName};
use decree_crds::{DecisionEngine, DecisionEngineSpec};

use crate::model::conditions::ValidationErrors;
use crate::model::credentials::exposes_operator;
use crate::model::pod_identity::{FOREIGN_BROKERS, NO_SECRET};

/// The engine's spec, with `sasl` wherever it has `awsIam`.
pub(crate) fn spec(object: &DecisionEngine) -> DecisionEngineSpec {
    let mut spec = object.spec.clone();
    if let Some(kafka) = &mut spec.kafka {
        kafka.sasl = kafka.aws_iam.clone().map(sasl).or(kafka.sasl.take());
        if let Some(admin) = &mut kafka.admin {
            admin.sasl = admin.aws_iam.clone().map(sasl).or(admin.sasl.take());
        }
    }
    spec
}

fn sasl(AwsIam { region, secret }: AwsIam) -> Sasl {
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
    let agents = ("spec.kafka", &kafka.aws_iam, &kafka.sasl, &kafka.tls);
    let admin =
        kafka.admin.as_ref().map(|admin| ("spec.kafka.admin", &admin.aws_iam, &admin.sasl, &admin.tls));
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
