//! The Secrets that an engine references for Kafka, delivery headers and the optional features. No I/O.

use std::collections::BTreeSet;

use decree_crds::DecisionEngine;

use crate::model::credentials::{self, Credentials, Secrets};
use crate::model::{aws_iam, feature_files};

/// The names of the Secrets.
pub fn names(object: &DecisionEngine) -> BTreeSet<String> {
    let mut names = credentials::names(&aws_iam::spec(object));
    names.extend(feature_files::secret_names(&object.spec));
    names
}

/// Resolves all credentials. A problem with one of them does not affect the others.
pub fn resolve(object: &DecisionEngine, secrets: &Secrets) -> Credentials {
    let mut credentials = credentials::resolve(&aws_iam::spec(object), secrets);
    feature_files::resolve(&object.spec, secrets, &mut credentials);
    credentials
}

#[cfg(test)]
mod tests {
    use decree_wire::document::snapshots::AccessKey;
    use serde_json::{Value, json};

    use super::*;
    use crate::model::credentials::Data;
    use crate::model::validate::validate;

    const MSK: &str = "b-1.shop.abc.c2.kafka.eu-west-1.amazonaws.com:9098";

    fn engine(mut spec: Value) -> DecisionEngine {
        spec["agents"] = json!([{"class": "a", "app": {"port": 80}, "apply": {"path": "/"}}]);
        let metadata = json!({"name": "policy", "namespace": "shop", "uid": "1"});
        let kind = "DecisionEngine";
        let object =
            json!({"apiVersion": "decree.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
        serde_json::from_value(object).unwrap()
    }

    fn on_kafka(snapshots: Value) -> DecisionEngine {
        engine(json!({"kafka": {"bootstrapServers": ["a:1"]}, "snapshots": snapshots}))
    }

    fn with_iam(server: &str, mut kafka: Value) -> DecisionEngine {
        kafka["bootstrapServers"] = json!([server]);
        kafka["tls"] = json!({});
        kafka["awsIam"] = json!({"region": "eu-west-1"});
        engine(json!({"kafka": kafka}))
    }

    fn secret(entries: &[(&str, &str)]) -> Secrets {
        let data: Data = entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect();
        Secrets::from([("keys".to_owned(), Some(data))])
    }

    #[test]
    fn a_bucket_outside_s3_reaches_the_sidecars_with_its_credential() {
        let azure =
            json!({"account": "shop", "container": "state", "prefix": "p", "secret": {"name": "keys"}});
        let azure = on_kafka(json!({"azure": azure}));
        let gcs = on_kafka(json!({"gcs": {"bucket": "state", "secret": {"name": "keys"}}}));
        let service_account = r#"{"private_key": "k", "private_key_id": "i", "client_email": "e"}"#;
        for (object, location, kind, valid, invalid) in [
            (&azure, "az://shop/state/p", "AZURE_STORAGE_ACCOUNT_KEY", "a2V5", "Name=shop;Key=a2V5"),
            (&azure, "az://shop/state/p", "AZURE_STORAGE_SAS_TOKEN", "sv=1&sig=a", "https://a?sig=a"),
            (&gcs, "gs://state", "GOOGLE_SERVICE_ACCOUNT_KEY", service_account, "{}"),
        ] {
            let bucket = validate(object).unwrap().features.snapshots.unwrap().s3.unwrap();
            assert_eq!(bucket.location(), location);
            assert_eq!(names(object), BTreeSet::from(["keys".to_owned()]));
            let files = resolve(object, &secret(&[(kind, &format!("{valid}\n"))])).files;
            let key: AccessKey = serde_json::from_slice(&files[&bucket.access_key.unwrap()]).unwrap();
            assert_eq!((key.id.as_str(), key.secret.as_str()), (kind, valid));

            let problem = resolve(object, &secret(&[(kind, invalid)])).problems.remove(0);
            assert!(problem.reason == "SecretInvalid" && !problem.message.contains(invalid), "{problem:?}");
            let problem = resolve(object, &secret(&[])).problems.remove(0);
            assert!(problem.reason == "SecretMissing" && problem.message.contains(kind), "{problem:?}");
        }
    }

    #[test]
    fn each_mistake_in_a_bucket_names_its_field() {
        for (snapshots, expected) in [
            (json!({"s3": {"bucket": "b"}, "gcs": {"bucket": "b"}}), "only one of s3, azure and gcs"),
            (json!({"s3": {"bucket": "gs://b"}}), "spec.snapshots.s3.bucket must"),
            (json!({"gcs": {"bucket": "gs://b"}}), "such as shop-snapshots, without gs://"),
            (
                json!({"azure": {"account": "a", "container": "c", "endpoint": "https://a.net/c/"}}),
                "Write https://a.net.",
            ),
            (json!({"gcs": {"bucket": "b/c"}}), "snapshots.gcs.bucket must"),
            (json!({"azure": {"account": "a.b", "container": "c"}}), "snapshots.azure.account must"),
            (json!({"azure": {"account": "a", "container": "c/d"}}), "snapshots.azure.container must"),
        ] {
            let message = validate(&on_kafka(snapshots)).unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn an_import_outside_s3_gets_its_own_credential() {
        let blob = json!({"account": "shop", "container": "c", "key": "a/b", "secret": {"name": "keys"}});
        let import = json!({"firstPosition": 9, "azure": blob});
        let object = engine(json!({"consensusGroup": {"name": "g"}, "import": import}));
        validate(&object).unwrap();
        let blob = crate::model::sidecar_config::options::render(&object).import.unwrap().s3.unwrap();
        assert_eq!(blob.location(), "az://shop/c/a/b");
        let files = resolve(&object, &secret(&[("AZURE_STORAGE_ACCOUNT_KEY", "a2V5")])).files;
        assert!(files.contains_key(&blob.access_key.unwrap()));
    }

    #[test]
    fn iam_without_a_secret_uses_each_pods_own_identity() {
        let object = with_iam(MSK, json!({}));
        validate(&object).unwrap();
        assert!(names(&object).is_empty());
        let credentials = resolve(&object, &Secrets::new());
        let sasl = credentials.operator.unwrap().unwrap().sasl.unwrap();
        assert_eq!(
            (sasl.username.as_str(), sasl.oauth.unwrap().token_url.as_str()),
            ("", "aws-msk-iam://eu-west-1")
        );
        assert!(credentials.problems.is_empty() && credentials.agents.is_none());
    }

    #[test]
    fn the_operator_presents_its_own_identity_only_to_msk() {
        for server in ["kafka.example:9098", "a.kafka.us-east-1.amazonaws.com:9098", &format!("a:1,{MSK}")] {
            let object = with_iam(server, json!({}));
            assert!(validate(&object).unwrap_err().message.contains("own host names"), "{server}");
            assert!(resolve(&object, &Secrets::new()).operator.unwrap().is_err(), "{server}");
        }
        let admin = json!({"tls": {}, "awsIam": {"region": "eu-west-1", "secret": {"name": "keys"}}});
        let object = with_iam("kafka.example:9098", json!({"admin": admin}));
        validate(&object).unwrap();
        let key = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key"), ("AWS_SESSION_TOKEN", "t")];
        let credentials = resolve(&object, &secret(&key[..2]));
        assert_eq!(credentials.operator.unwrap().unwrap().sasl.unwrap().username, "id");
        assert!(credentials.agents.is_none(), "a check of the agents' rights would use the operator's role");
        assert_eq!(resolve(&object, &secret(&key)).operator.unwrap().unwrap_err().reason, "SecretInvalid");
    }
}
