//! The AWS CLI's settings that the S3 client does not read itself: profiles, the CA bundle, and whether instance metadata
//! may be used. Flags take precedence over variables, and variables over the profile.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use decree_sidecar::backup::BucketAccess;
use decree_wire::document::snapshots::{AccessKey, S3};

use crate::util::output;

/// Settings with which a profile has an identity other than its own access key.
const OTHER_IDENTITIES: [&str; 3] = ["role_arn", "sso_session", "sso_start_url"];
/// Settings from which only the AWS CLI can get an access key.
const OTHER_SOURCES: [&str; 2] = ["credential_process", "login_session"];

type Settings = BTreeMap<String, String>;

/// Completes the region and the endpoint of `s3`.
pub(super) fn configure(s3: &mut S3) -> Result<BucketAccess> {
    let profile = Profile::load()?;
    s3.region =
        s3.region.take().or(variable(&["AWS_REGION", "AWS_DEFAULT_REGION"])).or(profile.get("region"));
    let endpoint = variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]);
    s3.endpoint =
        s3.endpoint.take().or(endpoint).or(profile.get("s3.endpoint_url")).or(profile.get("endpoint_url"));
    let mut access = BucketAccess { key: access_key(&profile)?, ..BucketAccess::default() };
    if let Some(path) = variable(&["AWS_CA_BUNDLE"]).or(profile.get("ca_bundle")) {
        let failed = || format!("cannot use {path}, which AWS_CA_BUNDLE or the profile's ca_bundle names");
        access.ca = Some(read_ca(&path).with_context(failed)?);
    }
    Ok(access)
}

/// Returns `None` if the S3 client is to find the credentials.
fn access_key(profile: &Profile) -> Result<Option<AccessKey>> {
    let has_web_identity = is_set("AWS_WEB_IDENTITY_TOKEN_FILE") && is_set("AWS_ROLE_ARN");
    if is_set("AWS_ACCESS_KEY_ID") || has_web_identity || is_true("AWS_SKIP_SIGNATURE") {
        return Ok(None);
    }
    match profile.access_key() {
        Ok(Some(key)) => return Ok(Some(key)),
        Ok(None) => {}
        Err(error) if profile.is_chosen => return Err(error),
        Err(error) => output::note(&format!("warning: {error}")),
    }
    let has_container_identity = is_set("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        || is_set("AWS_CONTAINER_CREDENTIALS_FULL_URI") && is_set("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    ensure!(
        has_container_identity || !is_true("AWS_EC2_METADATA_DISABLED"),
        "there are no AWS credentials, and AWS_EC2_METADATA_DISABLED is true. Set AWS_ACCESS_KEY_ID and \
         AWS_SECRET_ACCESS_KEY, or set AWS_PROFILE to a profile with an access key."
    );
    Ok(None)
}

/// The first of these variables that is not empty.
fn variable(names: &[&str]) -> Option<String> {
    names.iter().filter_map(|name| std::env::var(name).ok()).find(|value| !value.is_empty())
}

fn is_set(name: &str) -> bool {
    variable(&[name]).is_some()
}

fn is_true(name: &str) -> bool {
    variable(&[name])
        .is_some_and(|value| ["true", "1", "on", "yes", "y"].contains(&value.to_lowercase().as_str()))
}

fn read(path: &str) -> std::io::Result<String> {
    let in_home = path.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    let bytes = std::fs::read(in_home.unwrap_or_else(|| PathBuf::from(path)))?;
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}

fn read_ca(path: &str) -> Result<String> {
    let pem = read(path)?;
    ensure!(decree_tls::roots(Some(&pem)).is_ok_and(|roots| !roots.is_empty()), "it has no PEM certificate");
    Ok(pem)
}

struct Profile {
    name: String,
    /// Whether a variable names it.
    is_chosen: bool,
    /// The paths of the configuration and of the credentials.
    files: [String; 2],
    settings: Settings,
}

impl Profile {
    fn load() -> Result<Self> {
        let chosen = variable(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]);
        let is_chosen = chosen.is_some();
        let name = chosen.unwrap_or_else(|| "default".into());
        let files =
            [("AWS_CONFIG_FILE", "~/.aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")]
                .map(|(name, default)| variable(&[name]).unwrap_or_else(|| default.into()));
        let text = |path: &str| match read(path) {
            Err(error) if !is_chosen || error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
            result => result.with_context(|| format!("cannot read {path}")),
        };
        let config = text(&files[0])?;
        let mut settings = if name == "default" { section(&config, &name) } else { Settings::new() };
        settings.extend(section(&config, &format!("profile {name}")));
        settings.extend(section(&text(&files[1])?, &name));
        if let Some(services) = settings.get("services").cloned() {
            settings.extend(section(&config, &format!("services {services}")));
        }
        Ok(Self { name, is_chosen, files, settings })
    }

    fn get(&self, key: &str) -> Option<String> {
        self.settings.get(key).cloned()
    }

    fn access_key(&self) -> Result<Option<AccessKey>> {
        let Self { name, is_chosen, files: [config, credentials], settings } = self;
        ensure!(
            !is_chosen || !settings.is_empty(),
            "the AWS profile {name} is in neither {config} nor {credentials}. Check AWS_PROFILE."
        );
        let id = self.get("aws_access_key_id");
        let mut unsupported = OTHER_IDENTITIES.to_vec();
        if id.is_none() {
            unsupported.extend(OTHER_SOURCES);
        }
        if let Some(setting) = unsupported.into_iter().find(|key| settings.contains_key(*key)) {
            bail!(
                "the AWS profile {name} has {setting}, which decree cannot use. First run: \
                 eval \"$(aws configure export-credentials --profile {} --format env)\"",
                shlex::try_quote(name)?
            );
        }
        let Some(id) = id else { return Ok(None) };
        let secret = self.get("aws_secret_access_key");
        let secret =
            secret.with_context(|| format!("the AWS profile {name} has no aws_secret_access_key"))?;
        let session_token = self.get("aws_session_token");
        // The S3 client would send that token with this key.
        ensure!(
            session_token.is_some() || !is_set("AWS_SESSION_TOKEN"),
            "AWS_SESSION_TOKEN does not belong to the AWS profile {name}. Unset it."
        );
        Ok(Some(AccessKey { id, secret, session_token }))
    }
}

/// One section of an INI file. A setting that is indented below `parent =` gets the name `parent.setting`.
fn section(text: &str, wanted: &str) -> Settings {
    let mut settings = Settings::new();
    let mut is_inside = false;
    let mut parent = None::<(usize, String)>;
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
        let line = words.collect::<Vec<_>>().join(" ");
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = name.trim().replace(['"', '\''], "") == wanted;
            parent = None;
        } else if is_inside && let Some((key, value)) = line.split_once(['=', ':']) {
            let key = key.trim().to_lowercase();
            let value = value.trim();
            parent.take_if(|(outer, _)| indent <= *outer);
            let key = parent.as_ref().map(|(_, parent)| format!("{parent}.{key}")).unwrap_or(key);
            if value.is_empty() {
                parent = Some((indent, key));
            } else {
                settings.insert(key, value.to_owned());
            }
        }
    }
    settings
}
